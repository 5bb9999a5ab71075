package server_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// recoveryTest is a cluster of the cells first and c1, with sessions that count their increments.
type recoveryTest struct {
	*testCluster
	ctx      context.Context
	sessions []*baton.Session
}

// startRecoveryTest opens sessions whose ids begin with prefix.
func startRecoveryTest(t *testing.T, prefix string, edit func(int, *server.Config)) *recoveryTest {
	if testing.Short() {
		t.Skip("a recovered cell waits for the leases of its former log")
	}
	t.Parallel()
	c := &recoveryTest{testCluster: startCluster(t, testcluster.Options{Edit: edit}), ctx: rig.Context(t)}
	c.AddCell("c1")
	client := c.Client()
	for i := range 16 {
		s, err := client.Open(c.ctx, baton.OpenOptions{ID: fmt.Sprint(prefix, i)})
		rig.Must(t, err)
		c.sessions = append(c.sessions, s)
	}
	c.increment()
	return c
}

func (c *recoveryTest) increment() {
	for _, s := range c.sessions {
		_, _, err := s.Incr(c.ctx, "n", 1)
		rig.Must(c.t, err)
	}
}

func (c *recoveryTest) balance(a *admin.Client) {
	rig.Eventually(c.t, "the cells are balanced", func() bool {
		_ = a.BalanceCells(c.ctx) // refused until the first cell knows the new nodes
		status, err := a.Cells(c.ctx)
		return err == nil && status.Settled && status.Cells[1].Slots > 0
	})
}

func (c *recoveryTest) save(a *admin.Client) []byte {
	var file bytes.Buffer
	_, err := a.SaveSnapshot(c.ctx, &file)
	rig.Must(c.t, err)
	return file.Bytes()
}

// restore restores a cell onto a new node, and starts that node.
func (c *recoveryTest) restore(file []byte, cell, clusterID string) (node int, info recovery.SnapshotInfo) {
	i := c.Reserve(cell)
	info, err := recovery.Restore(c.ctx, recovery.NewCluster{
		Data: filepath.Join(c.Dir, c.Name(i)), PKI: c.PKI, Name: c.Name(i), MgmtAddr: c.Mgmt[i], Cell: cell, ClusterID: clusterID,
	}, bytes.NewReader(file))
	rig.Must(c.t, err)
	rig.Must(c.t, c.Open(i))
	return i, info
}

func (c *recoveryTest) isRecovering(node int) bool {
	return slices.ContainsFunc(c.Nodes[node].Faults(), func(f admin.Fault) bool { return f.Code == "recovering" })
}

func (c *recoveryTest) adminOf(node int) *admin.Client {
	a, err := admin.Dial(c.ctx, admin.Config{Addrs: c.Mgmt[node : node+1], PKI: c.PKI})
	rig.Must(c.t, err)
	c.t.Cleanup(func() { _ = a.Close() })
	return a
}

// checkSessions resumes each session through a node, and checks that it exists once, and has the count that want
// returns for its owner.
func (c *recoveryTest) checkSessions(node int, want func(owner string) int64) {
	client := c.Client(c.User[node])
	for _, old := range c.sessions {
		var s *baton.Session
		var err error
		rig.Eventually(c.t, old.ID()+" has an owner", func() bool {
			s, err = client.Resume(c.ctx, old.ID(), old.Secret())
			return err == nil || errors.Is(err, baton.ErrUnknownSession)
		})
		rig.Must(c.t, err)
		sum, r, err := s.Incr(c.ctx, "n", 0)
		if err != nil || sum != want(r.Node) {
			c.t.Errorf("%s has the count %d on %s: %v", s.ID(), sum, r.Node, err)
		}
	}
	status, err := c.adminOf(node).Cells(c.ctx)
	rig.Must(c.t, err)
	if a, b := status.Cells[0], status.Cells[1]; a.Slots != 2048 || b.Slots != 2048 || a.Sessions+b.Sessions != len(c.sessions) {
		c.t.Errorf("the cells are %+v", status)
	}
}

// The first cell is restored from a backup in which it had all slots. Then c1 is recovered from one of its nodes.
func TestOneCellIsRestoredAndRecovered(t *testing.T) {
	c := startRecoveryTest(t, "s", func(_ int, cfg *server.Config) { cfg.Web = &server.Web{} })
	a := c.adminOf(3)
	file := c.save(a.InCell("first"))
	before, err := recovery.InspectSnapshot(bytes.NewReader(file))
	if err != nil || before.Cell != "first" || !slices.Equal(before.Slots, []string{"0-4095"}) {
		t.Fatalf("the backup is %+v: %v", before, err)
	}
	c.balance(a)
	c.increment()
	_, err = a.Disconnect(c.ctx, admin.DisconnectRequest{Identity: "eve"})
	rig.Must(t, err)
	token, _, err := a.CreateAPIToken(c.ctx, admin.APITokenRequest{Name: "late", Life: time.Hour})
	rig.Must(t, err)
	backend := func(node int) apiClient {
		return apiClient{t: t, addr: c.User[node]}.with("Authorization", "Bearer "+token)
	}
	positions := map[string]string{}
	for _, s := range c.sessions {
		positions[s.ID()] = backend(0).do("GET " + s.ID() + "/keys/n").header.Get("Baton-Last-Push")
	}
	c.Kill(0, 1, 2)
	if _, err := a.SaveSnapshot(c.ctx, &bytes.Buffer{}); err == nil || !strings.Contains(err.Error(), "no backup of cell first") {
		t.Errorf("a backup without the first cell: %v", err)
	}

	first, _ := c.restore(file, "first", before.ClusterID)
	want := func(owner string) int64 {
		if owner == c.Name(first) {
			return 1
		}
		return 2
	}
	for _, s := range c.sessions { // the clients of the restored sessions learn that writes may be lost
		if _, r, err := s.Incr(c.ctx, "n", 0); r.Node == c.Name(first) || err != nil && baton.CodeOf(err) != baton.CodeClientGone {
			t.Errorf("the former client of %s is served by %q: %v", s.ID(), r.Node, err)
		}
	}
	c.checkSessions(3, want)
	for _, node := range []int{first, 3} { // only the streams of restored sessions have a gap, at the nodes of both cells
		for _, s := range c.sessions {
			event := "event: position"
			if wire.SlotOf(s.ID()) < wire.Slots/2 {
				event = "event: gap"
			}
			eventStream{t, bufio.NewReader(backend(node).send("GET " + s.ID() + "/pushes?after=" + positions[s.ID()]).Body)}.expect(event)
		}
	}
	revocations, err := c.Nodes[first].Access().Revocations(c.ctx, admin.RevocationKey{})
	rig.Must(t, err)
	tokens, err := c.adminOf(first).APITokens(c.ctx)
	if err != nil || len(revocations) != 1 || len(tokens) != 1 {
		t.Errorf("the first cell has the revocations %v and the tokens %v: %v", revocations, tokens, err)
	}

	c.save(a) // node 3 has applied all writes of c1
	c.Kill(3, 4, 5)
	_, err = recovery.Recover(recovery.NewCluster{Data: filepath.Join(c.Dir, c.Name(3)), PKI: c.PKI}, false)
	rig.Must(t, err)
	rig.Must(t, c.Open(3))
	rig.Must(t, os.RemoveAll(filepath.Join(c.Dir, c.Name(4))))
	rig.Must(t, c.Open(4))
	c.checkSessions(first, want)
}

// One session does not move, so the first handoff stays half done. First its target is restored, and then its source,
// both from backups that are older than the handoff.
func TestCellsAreRestoredDuringAHandoff(t *testing.T) {
	prefix := "{0}"
	for i := 0; wire.SlotOf(prefix) != wire.Slots-1; i++ {
		prefix = fmt.Sprintf("{%d}", i)
	}
	c := startRecoveryTest(t, prefix, func(_ int, cfg *server.Config) {
		cfg.ConfirmMove = func(_ context.Context, m server.MoveOffer) (accepted server.Confirmation) {
			if m.Session == prefix+"0" {
				return server.RejectMove("stays")
			}
			return accepted
		}
	})
	a := c.adminOf(0)
	archive := c.save(a)
	saved, err := recovery.InspectSnapshot(bytes.NewReader(archive))
	rig.Must(t, err)
	awaitImports := func() {
		rig.Eventually(t, "c1 has all sessions but one", func() bool {
			_ = a.BalanceCells(c.ctx)
			status, err := a.Cells(c.ctx)
			return err == nil && status.Cells[1].Sessions == len(c.sessions)-1
		})
	}
	awaitImports()
	c.Kill(3, 4, 5)
	target, _ := c.restore(archive, "c1", saved.ClusterID)
	rig.Must(t, c.Open(c.Reserve("c1"), c.Reserve("c1"))) // a single voter leaves the jump of log time pending
	awaitImports()

	c.Kill(0, 1, 2)
	c.restore(archive, "first", saved.ClusterID)
	c.balance(c.adminOf(target))
	c.checkSessions(target, func(string) int64 { return 1 })
}

// All cells are restored from a backup, at new addresses, while the former cluster runs.
func TestAllCellsAreRestored(t *testing.T) {
	joinFrom := 0
	c := startRecoveryTest(t, "s", func(_ int, cfg *server.Config) {
		cfg.Web = &server.Web{}
		cfg.Join = cfg.Join[joinFrom:]
	})
	a := c.adminOf(4)
	c.balance(a)
	c.increment()
	archive := c.save(a)
	saved, err := recovery.InspectSnapshot(bytes.NewReader(archive))
	if err != nil || len(saved.OtherCells) != 1 || !slices.Equal(saved.OtherCells[0].Slots, []string{"2048-4095"}) {
		t.Fatalf("the archive is %+v: %v", saved, err)
	}
	c.increment()

	joinFrom = len(c.Nodes)
	first, info := c.restore(archive, "first", "")
	restored := c.adminOf(first)
	rig.Eventually(t, "the first cell waits for c1", func() bool {
		status, _ := restored.Cells(c.ctx)
		return strings.Contains(status.Obstacles(), "it needs cell c1")
	})
	if !c.isRecovering(first) || info.ClusterID == saved.ClusterID {
		t.Fatalf("cluster %s has the faults %v", info.ClusterID, c.Nodes[first].Faults())
	}
	apiClient{t: t, addr: c.User[first]}.with("Authorization", "Bearer unknown").expect("503 unavailable", "GET s0/keys/n")
	second, _ := c.restore(archive, "c1", info.ClusterID)
	c.checkSessions(second, func(string) int64 { return 2 })
	if c.isRecovering(first) || c.isRecovering(second) {
		t.Error("a cell that serves is recovering")
	}
	c.increment() // the former cluster has not noticed
}
