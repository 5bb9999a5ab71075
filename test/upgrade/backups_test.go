package upgrade_test

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/backup"
	"github.com/baton-cluster/baton/test/rig"
)

// upgradeWithBackups: the release's schedule goes on until the upgrade is final. Then the same flags begin a chain. A full
// backup of the release and that chain can both be restored.
func upgradeWithBackups(t *testing.T, release, next string) {
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	c, dir := newCluster(ctx, t, release), backup.Folder(t.TempDir())
	c.AddFlags("--backup-to", string(dir), "--backup-every", "2s", "--backup-keep=-1")
	rig.Must(t, c.Run(ctx))
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(t, err)
	defer client.Close()
	openAndAwait := func(what string, ok func(b admin.BackupStatus, opened time.Time) bool) {
		_, err := client.Open(ctx, baton.OpenOptions{TTL: time.Hour})
		rig.Must(t, err)
		opened := time.Now()
		rig.Await(t, what, func() error {
			st, err := c.Status(ctx)
			if err == nil && !ok(st.Backup, opened) {
				err = fmt.Errorf("%+v", st.Backup)
			}
			return err
		})
	}
	hasFullBackup := func(b admin.BackupStatus, opened time.Time) bool { return !b.Continuous && b.Last.After(opened) }
	openAndAwait("a backup of the release", hasFullBackup)
	ofRelease, err := backup.Newest(ctx, dir)
	rig.Must(t, err)
	c.restart(next, c.Nodes...)
	openAndAwait("a full backup of this build", hasFullBackup)

	rig.Must(t, c.finalize())
	isShipped := func(b admin.BackupStatus, _ time.Time) bool {
		return len(b.Chains) > 0 && b.UnarchivedUS == 0 && b.RetainUS == 0
	}
	openAndAwait("a base", isShipped)
	openAndAwait("a segment", isShipped)
	c.Stop(false)
	run(t, ".", next, "snapshot", "verify", string(dir))
	run(
		t,
		".",
		next,
		"snapshot",
		"restore",
		filepath.Join(string(dir), ofRelease.Name()),
		"--name",
		"n1",
		"--pki",
		c.PKI,
		"--data",
		t.TempDir(),
		"--mgmt-addr",
		c.Nodes[0].Mgmt,
	)
	restored, err := server.RestoreAt(
		ctx,
		server.NewCluster{Name: "n1", PKI: c.PKI, Data: t.TempDir(), MgmtAddr: c.Nodes[0].Mgmt},
		server.Moment{Target: dir},
	)
	if err != nil || restored.Sessions != 4 {
		t.Errorf("the chain restores %+v: %v", restored, err)
	}
}
