package upgrade_test

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/test/rig"
)

// upgradeWithBackups: the nodes keep the flags that the release's Helm chart passes. The chain that the release has begun goes on
// through the upgrade, under the same policy, and can be restored.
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
	openAndAwaitUpload := func(what string) {
		_, err := client.Open(ctx, baton.OpenOptions{TTL: time.Hour})
		rig.Must(t, err)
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
	openAndAwaitUpload("an upload of the release")
	c.restart(next, c.Nodes...)
	openAndAwaitUpload("an upload of this build")
	rig.Must(t, c.finalize())
	openAndAwaitUpload("an upload after the finalization")
	c.Stop(false)

	run(t, ".", next, "snapshot", "verify", string(dir))
	restored, err := server.RestoreAt(
		ctx,
		server.NewCluster{Name: "n1", PKI: c.PKI, Data: t.TempDir(), MgmtAddr: c.Nodes[0].Mgmt},
		server.Moment{Target: dir},
	)
	if err != nil || restored.Sessions != 3 {
		t.Errorf("the chain restores %+v: %v", restored, err)
	}
}
