package server_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestOperatorWithoutASecret reads, disconnects and closes sessions of a user who is
// attached. Reading changes nothing for the user, and each act is on record.
func TestOperatorWithoutASecret(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{})
	ctx := rig.Context(t)
	client, op := c.Client(), c.Admin()
	s, err := client.Open(ctx, baton.OpenOptions{ID: "a"})
	rig.Must(t, err)
	_, err = s.Put(ctx, "colour", []byte("red"))
	rig.Must(t, err)
	got, err := op.ReadSession(ctx, admin.ReadRequest{ID: "a", Key: "colour"})
	rig.Must(t, err)
	if len(got.Keys) != 1 || string(got.Keys[0].Value) != "red" || got.Owner != s.Owner().Name {
		t.Fatalf("read %+v", got)
	}
	rig.Must(t, op.PutKey(ctx, "a", "colour", []byte("green")))
	if v, err := s.Get(ctx, "colour"); err != nil || string(v.Value) != "green" {
		t.Fatalf("the user reads %q, %v", v.Value, err)
	}
	if _, err := op.CallSession(ctx, admin.CallRequest{ID: "a", Method: wire.AckMethod}); wire.CodeOf(err) != wire.Code_BAD_REQUEST {
		t.Fatalf("a call of Baton's own method: %v", err)
	}
	if _, err = s.Put(ctx, "colour", []byte("blue")); err != nil {
		t.Fatalf("the user after the operator's reads: %v", err)
	}

	info, err := op.Session(ctx, "a")
	rig.Must(t, err)
	one := admin.DisconnectRequest{Session: "a", Client: info.Clients[0]}
	if out, err := op.Disconnect(ctx, one); err != nil || out.Clients != 1 || out.Revoked {
		t.Fatalf("disconnected %+v, %v", out, err)
	}
	<-s.Done()
	if wire.CodeOf(s.Err()) != wire.Code_REVOKED {
		t.Fatalf("the disconnected client got %v", s.Err())
	}
	one.Client = "00"
	if _, err := op.Disconnect(ctx, one); wire.CodeOf(err) != wire.Code_NOT_ATTACHED {
		t.Fatalf("disconnecting again: %v", err)
	}
	s, err = client.Resume(ctx, "a", s.Secret())
	rig.Must(t, err)
	rig.Must(t, op.CloseSession(ctx, admin.SessionAct{ID: "a", By: "ann"}))
	<-s.Done()
	if wire.CodeOf(s.Err()) != wire.Code_SESSION_CLOSED {
		t.Fatalf("the client of a closed session got %v", s.Err())
	}
	e, err := op.Explain(ctx, "a")
	rig.Must(t, err)
	var acts []string
	for _, a := range e.Acts {
		acts = append(acts, fmt.Sprint(a.Act, " by ", a.By))
	}
	if !slices.Equal(
		acts,
		[]string{"read by admin", "call by admin", "disconnect by admin", "disconnect by admin", "close by admin (ann)"},
	) ||
		e.Gone != "session_closed" {
		t.Fatalf("acts %q, gone %q", acts, e.Gone)
	}
}

// TestFullClusterMakesSpace fills a cluster. The operator closes a session, raises the
// budget, and a node that is started again with another budget does not change it.
func TestFullClusterMakesSpace(t *testing.T) {
	t.Parallel()
	budget := uint64(20_000)
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.DiskBudget = budget }})
	ctx := rig.Context(t)
	client, op := c.Client(), c.Admin()
	open := func() <-chan error {
		done := make(chan error, 1)
		go func() {
			_, err := client.Open(ctx, baton.OpenOptions{})
			done <- err
		}()
		return done
	}
	const session = 2300 // at least what one is charged
	for l, err := op.Limits(ctx); l.DiskBudget.Used+session < budget; l, err = op.Limits(ctx) {
		rig.Must(t, err)
		rig.Must(t, <-open())
	}
	waits := open()
	for s, err := range op.EachSession(ctx, admin.SessionFilter{Limit: 1}) {
		rig.Must(t, err)
		rig.Must(t, op.CloseSession(ctx, admin.SessionAct{ID: s.ID}))
	}
	rig.Must(t, <-waits)
	waits = open()
	_, err := op.SetLimits(ctx, admin.LimitsChange{DiskBudget: 10 * budget})
	rig.Must(t, err)
	rig.Must(t, <-waits)
	for _, step := range []struct{ flag, want uint64 }{
		{budget, 10 * budget},      // the flag is as it was: it does not undo the operator's change
		{30 * budget, 10 * budget}, // nor does a changed flag
	} {
		rig.Must(t, c.Nodes[0].Close())
		budget = step.flag
		rig.Must(t, c.Open(0))
		if l, err := op.Limits(ctx); err != nil || l.DiskBudget.Limit != step.want {
			t.Fatalf("restarted with %d: limits %+v, %v; want %d", step.flag, l, err, step.want)
		}
	}
}

// TestListsAreComplete: a list without a limit has all sessions, also beyond one page.
func TestListsAreComplete(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Size: 1}) // so that no other node fences it while it is busy with the opens
	ctx := rig.Context(t)
	const sessions = admin.SessionsPageMax + 1
	rig.Must(t, c.Nodes[0].OpenIdle(ctx, sessions))
	rig.Must(t, c.Nodes[0].Barrier(ctx))
	for limit, want := range map[int]int{0: sessions, 1_000_000: sessions, sessions - 1: sessions - 1, 7: 7} {
		if list, err := c.Admin().Sessions(ctx, admin.SessionFilter{Limit: limit}); err != nil || len(list) != want {
			t.Errorf("limit %d: %d sessions, want %d; error %v", limit, len(list), want, err)
		}
	}
}
