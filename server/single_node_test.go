package server_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// Even a cluster that wants two voters gives no vote to a node that fails in the last step of its start.
func TestFailedStartTakesNoVote(t *testing.T) {
	t.Parallel()
	c := startSingleNode(t, func(i int, cfg *server.Config) {
		cfg.TargetVoters = 2
		if i > 0 {
			cfg.Expect = 0
			cfg.Redis.Addr = cfg.Join[0] // in use
		}
	})
	if err := c.Open(c.Reserve("")); err == nil || !strings.Contains(err.Error(), "Redis port") {
		t.Fatalf("the start of the second node: %v", err)
	}
	if st, err := c.Admin().Status(rig.Context(t)); err != nil || st.Quorum != 1 {
		t.Errorf("the quorum is %d: %v", st.Quorum, err)
	}
}

func TestSingleVoterHandsOver(t *testing.T) {
	t.Parallel()
	ctx := rig.Context(t)
	c := startSingleNode(t, func(i int, cfg *server.Config) { cfg.Expect = 1 - i })
	rig.Must(t, c.Open(c.Reserve("")))
	s, err := c.Client().Open(ctx, baton.OpenOptions{Node: "n1"})
	rig.Must(t, err)
	op := c.Admin()
	rig.Eventually(t, "a healthy cluster that names its only voter", func() bool {
		st, _ := op.Status(ctx)
		return st.Healthy && slices.ContainsFunc(st.Advice(), func(line string) bool { return strings.HasPrefix(line, "only n1 votes") })
	})
	rig.Must(t, c.Nodes[0].Leave(ctx))
	c.Kill(0)
	_, err = s.Put(ctx, "k", []byte("v"))
	rig.Must(t, err)
}

// Only the stop that ends the quorum waits for the backup, and reports that it has failed.
func TestShutdownReportsAFailedUpload(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits until the upload times out")
	}
	t.Parallel()
	for size, want := range map[int]wire.Code{1: wire.Code_UNAVAILABLE, 3: wire.Code_OK} {
		ctx := rig.Context(t)
		target := filepath.Join(t.TempDir(), "backups")
		rig.Must(t, os.Mkdir(target, 0o700))
		c := startCluster(t, testcluster.Options{Size: size, Edit: func(_ int, cfg *server.Config) {
			cfg.Backups = &server.Backups{To: backup.Folder(target), Interval: time.Minute, AllowPlaintext: true}
		}})
		op := c.Admin()
		rig.Eventually(t, "a base", func() bool {
			st, _ := op.Status(ctx)
			return st.Backup.Target != "" && !st.Backup.AwaitsBase
		})
		rig.Must(t, os.Rename(target, target+".unmounted"))
		_, err := c.Client().Open(ctx, baton.OpenOptions{})
		rig.Must(t, err)
		if err := c.Nodes[0].Shutdown(ctx); wire.CodeOf(err) != want {
			t.Errorf("one of %d nodes stops with %v, want %v", size, err, want)
		}
	}
}
