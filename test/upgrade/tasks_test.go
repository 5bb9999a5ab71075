package upgrade_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// upgradeWithTasks: two tasks of the release are between two attempts throughout the upgrade, and then go on from their
// checkpoints with their idempotency keys. This build has steps and a wait in one of them. Steps and waits are refused
// until the upgrade is final, so that the release can return. The nodes run the program in testdata/node.
func upgradeWithTasks(t *testing.T, src string) {
	dir := t.TempDir()
	release, next := filepath.Join(dir, "release"), filepath.Join(dir, "next")
	run(t, src, "go", "build", "-trimpath", "-o", release, "clients/node/main.go", "clients/node/release.go")
	run(t, ".", "go", "build", "-trimpath", "-o", next, "testdata/node/main.go", "testdata/node/steps.go")
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	c := newCluster(ctx, t, release)
	rig.Must(t, c.Run(ctx))
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI})
	rig.Must(t, err)
	defer client.Close()
	start := func(id, task, file string) *baton.Session {
		s, err := client.Open(ctx, baton.OpenOptions{ID: id})
		rig.Must(t, err)
		_, err = s.Call(ctx, task, []byte(file))
		rig.Must(t, err)
		return s
	}
	upgraded := filepath.Join(dir, "upgraded")
	export := start("export", "export", upgraded)
	order := start("order", "order", upgraded)
	hasFailed := func(task admin.TaskInfo) bool { return task.State == admin.TaskWaiting && task.Attempts > 0 }
	c.awaitTask(export, hasFailed)
	c.awaitTask(order, hasFailed)

	c.restart(next, c.Nodes[0])
	c.checkVersionSetsApart(c.Nodes[0].Name)
	c.restart(next, c.Nodes[1:]...)
	c.expectResult(start("early", "order", dir), "order", "upgrade_not_final")
	if _, err := order.Call(ctx, "approve", []byte("nobody")); wire.CodeOf(err) != wire.Code_UPGRADE_NOT_FINAL {
		t.Fatalf("resolving a wait before the finalization: %v", err)
	}
	c.restart(release, c.Nodes...)
	c.verify(wire.OldestLevel)

	c.restart(next, c.Nodes...)
	rig.Must(t, c.finalize())
	rig.Must(t, os.WriteFile(upgraded, nil, 0o600))
	c.expectResult(export, "export", "begun by the release with this key")
	for s, begun := range map[*baton.Session]string{order: "the release", start("late", "order", upgraded): "this build"} {
		c.awaitTask(s, func(task admin.TaskInfo) bool { return task.WaitsFor == "approval" })
		_, err := s.Call(ctx, "approve", []byte("ada"))
		rig.Must(t, err)
		c.expectResult(s, "order", "begun by "+begun+" with this key, approved by ada")
	}
	c.verify(wire.FeatureLevel)
}

// awaitTask waits until a task of the session meets a condition.
func (c *cluster) awaitTask(s *baton.Session, ok func(admin.TaskInfo) bool) {
	c.t.Helper()
	c.await("the task of "+s.ID(), func() bool {
		var info admin.SessionInfo
		err := c.WithAdmin(c.ctx, func(ctx context.Context, a *admin.Client) (err error) {
			info, err = a.Session(ctx, s.ID())
			return err
		})
		return err == nil && slices.ContainsFunc(info.Contents.Tasks, ok)
	})
}

// expectResult waits until a task has ended, and checks what its result handler has stored.
func (c *cluster) expectResult(s *baton.Session, task, want string) {
	c.t.Helper()
	c.await("the result of "+s.ID(), func() bool {
		result, err := s.Get(c.ctx, task)
		rig.Must(c.t, err)
		if result.Found && string(result.Value) != want {
			c.t.Fatalf("the task of %s has the result %q, want %q", s.ID(), result.Value, want)
		}
		return result.Found
	})
}

// checkVersionSetsApart checks that the status tells the only upgraded node from the others, although neither program was
// given a version when it was built.
func (c *cluster) checkVersionSetsApart(upgraded string) {
	c.t.Helper()
	st, err := c.Status(c.ctx)
	rig.Must(c.t, err)
	for _, n := range st.Nodes {
		if strings.Contains(n.Version, "+dev") != (n.Name == upgraded) {
			c.t.Errorf("%s has the version %q after the upgrade of %s", n.Name, n.Version, upgraded)
		}
	}
}
