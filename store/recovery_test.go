package store

import (
	"bytes"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// recovered returns populated's state as a new cluster with w1 as its only server, and
// the former state.
func recovered(t *testing.T, floor uint64) (before, h *harness) {
	t.Helper()
	before, h = populated(t), populated(t)
	if err := h.s.RecoverAsNewCluster(recovery(h.s, floor)); err != nil {
		t.Fatal(err)
	}
	h.index = h.s.Index()
	checkInvariants(t, h.s)
	return before, h
}

func recovery(s *testStore, floor uint64) Recovery {
	return Recovery{
		ClusterID: bytes.Repeat([]byte{9}, wire.IDBytes), Floor: floor, Index: s.Index() + 7, Voter: "w1",
		Root: make([]byte, wire.WrappedRootBytes), Nonce: []byte("new keys"), By: "a test",
	}
}

// S1: after recovery no former incarnation can act, epochs exceed all known epochs, and
// no acknowledged state is lost.
func TestRecover(t *testing.T) {
	for _, floor := range []uint64{0, 1 << 40} {
		before, h := recovered(t, floor)
		old, now := before.s.Cluster(), h.s.Cluster()
		if want := max(floor, before.s.Epochs()) + state.EpochLeap; h.s.Epochs() != want {
			t.Errorf("epochs go on from %d, want %d", h.s.Epochs(), want)
		}
		if bytes.Equal(old.ClusterId, now.ClusterId) || len(now.Keys) != 1 ||
			now.Keys[0].Generation != old.Keys[len(old.Keys)-1].Generation+1 {
			t.Errorf("identity %x, keys %v", now.ClusterId, now.Keys)
		}
		if len(before.s.JoinTokens()) == 0 || len(h.s.JoinTokens()) != 0 {
			t.Errorf("join tokens: %v, before %v", h.s.JoinTokens(), before.s.JoinTokens())
		}
		for _, w := range h.s.Workers() {
			if w.State != wire.WorkerState_WORKER_STATE_FENCED || h.s.IsValidOwner(&wire.Owner{Worker: w.Id, Incarnation: w.Incarnation}) {
				t.Errorf("%v can act", w)
			}
		}
		if c := h.s.Counts(); c.Attached != 0 || c.Jobs != 0 || len(h.s.ActiveMigrations()) != 0 ||
			c.Sessions != before.s.Counts().Sessions {
			t.Errorf("left: %+v, %v", c, h.s.ActiveMigrations())
		}
		was, is := before.row("s"), h.row("s")
		if len(is.State) != len(was.State) || len(is.Outbox) != len(was.Outbox) || len(is.Clients) != len(was.Clients) ||
			!bytes.Equal(is.SecretHash, was.SecretHash) || is.Change <= was.Change || is.ExpiresUs == 0 {
			t.Errorf("the session is %v, it was %v", is, was)
		}
		// Commands from the former owner, a former migration and a former token.
		h.refuse(wire.Code_STALE_INCARNATION, h.writeCmd("s", "c", 3, 2, put("k", "late")))
		h.refuse(wire.Code_STALE_INCARNATION, h.claimCmd("s"))
		h.refuse(wire.Code_MIGRATION_ENDED, before.pivotCmd(before.s.Migration(was.Migration)))
	}
}

// S1: no session is assigned or opened until every lease of the former cluster has
// expired. Afterwards both succeed, with epochs above the former epochs.
func TestRecoveredClusterRestsBeforeItAssigns(t *testing.T) {
	before, h := recovered(t, 0)
	incarnation := h.register("w1", "after", before.s.Worker("w1").Incarnation)
	h.refuse(wire.Code_RETRY, h.assignCmd("s", "w1"))
	h.refuse(wire.Code_RETRY, h.openCmd("new", "w1"))
	restored, err := Load(source(records(t, h.s.Snapshot())))
	if err != nil || restored.AssignAfterUS() != h.s.AssignAfterUS() {
		t.Fatalf("a snapshot forgets the rest: %v", err)
	}
	h.tick(h.s.AssignAfterUS())
	res := h.ok(h.assignCmd("s", "w1"))
	if incarnation <= before.s.Epochs()+state.EpochLeap-1 || res.Epoch <= incarnation {
		t.Errorf("incarnation %d, epoch %d", incarnation, res.Epoch)
	}
	h.ok(h.openCmd("new", "w1"))
}

// No session expires before its clients can have found the new cluster.
func TestRecoveredSessionsOutliveTheRest(t *testing.T) {
	h := newHarness(t).attached()
	h.open("away", "w1")
	h.tick(h.row("away").ExpiresUs - second)
	if err := h.s.RecoverAsNewCluster(recovery(h.s, 0)); err != nil {
		t.Fatal(err)
	}
	checkInvariants(t, h.s)
	rested := h.s.AssignAfterUS() + 60*second
	h.index = h.s.Index()
	h.tick(rested - second - h.s.TimeUS())
	h.refuse(wire.Code_RETRY, h.expireCmd("away"))
	if len(h.s.ExpiredSessions(h.s.TimeUS(), 1)) > 0 {
		t.Error("a session whose client was away is listed as expired")
	}
	h.tick(second)
	h.ok(h.expireCmd("away"))
	if got := h.row("s").ExpiresUs; got != rested+ttl {
		t.Errorf("a session with a client expires %d, want %d", got, rested+ttl)
	}
}

func TestRecoverRefuses(t *testing.T) {
	for name, change := range map[string]func(*testStore, *Recovery){
		"same cluster":  func(s *testStore, b *Recovery) { b.ClusterID = s.Cluster().ClusterId },
		"floor":         func(_ *testStore, b *Recovery) { b.Floor = state.EpochMax },
		"floor, unsafe": func(_ *testStore, b *Recovery) { b.Floor = 1 << 60 },
		"past index":    func(s *testStore, b *Recovery) { b.Index = s.Index() },
		"no voter":      func(_ *testStore, b *Recovery) { b.Voter = "" },
		"no keys":       func(_ *testStore, b *Recovery) { b.Root = nil },
	} {
		h := populated(t)
		b := recovery(h.s, 0)
		change(h.s, &b)
		was := h.s.Hash()
		if err := h.s.RecoverAsNewCluster(b); wire.CodeOf(err) != wire.Code_BAD_REQUEST || h.s.Hash() != was {
			t.Errorf("%s: %v", name, err)
		}
	}
}
