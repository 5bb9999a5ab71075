package upgrade_test

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/node/recovery"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/test/rig"
)

// upgradeWithBackups: the nodes keep the flags that the release's Helm chart passes. The chain that the release has begun goes on
// through the upgrade, under the same policy, and can be restored to moments on both sides of it.
func upgradeWithBackups(t *testing.T, release, next string) {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	c, dir := newCluster(ctx, t, release), backup.Folder(t.TempDir())
	c.AddFlags("--backup-to", string(dir), "--backup-every", "2s", "--backup-keep=-1")
	rig.Must(t, c.Run(ctx))
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(t, err)
	defer client.Close()
	var chain string
	var moments []time.Time // after each session
	openAndAwaitUpload := func(what string) {
		_, err := client.Open(ctx, baton.OpenOptions{TTL: time.Hour})
		rig.Must(t, err)
		moments = append(moments, time.Now().Truncate(time.Millisecond).Add(time.Millisecond))
		rig.Await(t, what, func() error {
			st, err := c.Status(ctx)
			b := st.Backup
			if err != nil || len(b.Chains) == 0 || b.UnarchivedUS != 0 {
				return fmt.Errorf("%+v, %v", b, err)
			}
			chain = cmp.Or(chain, b.Chains[0].Name)
			if b.Chains[0].Name != chain || b.RetainUS != 0 || b.EveryUS != 2e6 {
				t.Fatalf("%s: %+v, want the chain %s, every 2s and for ever", what, b, chain)
			}
			return nil
		})
	}
	openAndAwaitUpload("the first base")
	openAndAwaitUpload("an upload of the release")
	c.restart(next, c.Nodes...)
	openAndAwaitUpload("an upload of this build")
	rig.Must(t, c.finalize())
	openAndAwaitUpload("an upload after the finalization")
	run(t, ".", next, "snapshot", "base", "--addr", c.Nodes[0].Mgmt, "--pki", c.PKI)
	c.Stop(false)

	run(t, ".", next, "snapshot", "verify", string(dir))
	for sessions, at := range map[int]time.Time{2: moments[1], 3: moments[2], 4: {}} {
		restored, err := recovery.RestoreAt(
			ctx,
			recovery.NewCluster{Name: "n1", PKI: c.PKI, Data: t.TempDir(), MgmtAddr: c.Nodes[0].Mgmt},
			recovery.Moment{Target: dir, Time: at},
		)
		if err != nil || int(restored.Sessions) != sessions {
			t.Errorf("the chain restores %+v, want %d sessions: %v", restored, sessions, err)
		}
	}
}
