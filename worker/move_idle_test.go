package worker

import (
	"context"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/handler"
)

func isMoveIdle(c *wire.Command) bool { return c.GetMoveIdle() != nil }

// leave opens a session at worker a, and ends its client's stream.
func (w *world) leave(session string) *client {
	c := w.open("a", session, false)
	c.hangUp()
	rig.ShortTimeout.Eventually(w.t, "the session is idle", func() bool {
		return len(w.row(session).GetAttachments()) == 0 && w.workers["a"].findSession(session) == nil
	})
	return c
}

// listen attaches a listener to c's session at worker a.
func (w *world) listen(c *client) *client { return w.listenAt("a", c) }

func (w *world) listenAt(worker string, c *client) *client {
	l := w.newClient(c.session, c.secret)
	l.serve(worker, &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
		Session: l.session, Instance: l.instance, Secret: l.secret, Listen: true,
	}}})
	return l
}

// moveIdle requests the move of sessions from a to b, and returns the sessions that are not idle.
func (w *world) moveIdle(sessions ...string) []string {
	batch := &wire.MoveIdle{Source: w.workers["a"].selfAsOwner(), Targets: []*wire.Owner{w.workers["b"].selfAsOwner()}}
	for _, id := range sessions {
		batch.Moves = append(batch.Moves, &wire.PlannedMove{Session: id, Epoch: w.row(id).GetEpoch()})
	}
	resp, err := w.workers["a"].Source().MoveIdle(context.Background(), &wire.MoveIdleReq{Batch: batch})
	if err != nil {
		w.t.Error(err)
	}
	return resp.GetNotIdle()
}

func TestMoveIdleLeavesActiveSessions(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.open("a", "attached", false)
	w.leave("idle")
	w.listen(w.leave("listened")).attached()
	if got := w.moveIdle("attached", "idle", "listened"); !slices.Equal(got, []string{"attached", "listened"}) {
		t.Errorf("not idle: %v", got)
	}
	for id, want := range map[string]string{"attached": "a", "idle": "b", "listened": "a"} {
		if got := w.row(id).GetOwner().GetWorker(); got != want {
			t.Errorf("%s is at %s", id, got)
		}
	}
	if w.workers["a"].findSession("idle") != nil {
		t.Error("the source keeps the moved session in memory")
	}
}

func TestMoveIdleLeavesLiveState(t *testing.T) {
	w := newWorldWith(t, func(app *testApp) {
		app.OnFreeze(func(string, handler.Fence) ([]byte, error) { return nil, nil })
	}, "a", "b")
	w.leave("s")
	if got := w.moveIdle("s"); len(got) != 1 {
		t.Errorf("not idle: %v", got)
	}
}

// H9: a listener that arrives while the batch is in flight is not served by the source.
func TestMoveIdleDelaysActivation(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.leave("s")
	batches, claims := w.log.Hold(isMoveIdle), w.log.Hold(isClaim)
	done := make(chan []string)
	go func() { done <- w.moveIdle("s") }()
	batch := batches.Next(t)
	l := w.listen(c)
	rig.ShortTimeout.Eventually(t, "the listener is queued", func() bool {
		s := w.workers["a"].findSession("s")
		s.mu.Lock()
		defer s.mu.Unlock()
		return len(s.ops) > 0
	})
	claims.None(t)
	batch.Apply().Answer()
	claims.Next(t).Apply().Answer()
	l.bye(wire.Code_RETRY)
	<-done
}

// H9: a delayed copy of a batch that moved nothing does not move a session that is served by then.
func TestDelayedMoveIdleIsADuplicate(t *testing.T) {
	w := newWorld(t, "a", "b")
	c := w.leave("s")
	setState := func(state wire.WorkerState) {
		w.must(&wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: &wire.SetWorkerState{Id: "b", State: state}}})
	}
	setState(wire.WorkerState_WORKER_STATE_DRAINING)
	batches := w.log.Hold(isMoveIdle)
	done := make(chan []string)
	go func() { done <- w.moveIdle("s") }()
	batch := batches.Next(t)
	batch.Apply().Answer()
	<-done
	w.listen(c).attached()
	setState(wire.WorkerState_WORKER_STATE_ACTIVE)
	if res := w.log.Commit(batch.Commands...); !res[0].GetDuplicate() || w.row("s").GetOwner().GetWorker() != "a" {
		t.Errorf("%v; the session is at %v", res[0], w.row("s").GetOwner())
	}
}
