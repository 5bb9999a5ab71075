package server_test

import (
	"context"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestConfirmMoveThatFails: an application that panics or gives no answer when it is
// asked about a move keeps that session where it is, and holds up nothing else.
func TestConfirmMoveThatFails(t *testing.T) {
	t.Parallel()
	answers := make(chan struct{})
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.ConfirmMove = func(_ context.Context, m server.MoveOffer) server.Confirmation {
			switch m.Session {
			case "panics":
				panic("as programs do")
			case "hangs":
				<-answers
			}
			return server.AcceptMove()
		}
	}})

	ctx := rig.Context(t)
	client := c.Client()
	sessions := map[string]*baton.Session{}
	move := func(id string) error {
		return c.migrate(ctx, id, c.Name(c.other(c.ownerIndex(sessions[id]))))
	}
	for _, id := range []string{"panics", "hangs", "moves"} {
		s, err := client.Open(ctx, baton.OpenOptions{ID: id})
		rig.Must(t, err)
		sessions[id] = s
	}
	if err := move("panics"); err == nil {
		t.Error("a session moves although the application panicked")
	}
	// A deferred move is tried again until its deadline.
	_, err := c.Admin().Migrate(ctx, admin.MigrateRequest{
		Session: "hangs", To: c.Name(c.other(c.ownerIndex(sessions["hangs"]))), DeadlineUS: 2e6,
	})
	if err == nil {
		t.Error("a session moves although the application gave no answer")
	}
	rig.Must(t, move("moves"))
	// What hangs holds up no leader, the present or a former one.
	for range 3 {
		rig.Must(t, retryUntilFinal(ctx, func() error { return c.Admin().TransferLeader(ctx) }))
		rig.Must(t, move("moves"))
	}
	close(answers)
	rig.Must(t, retryUntilFinal(ctx, func() error { return move("hangs") }))
}
