package worker

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
)

// A session is idle if this worker has nothing of it in memory: no activation, no queued work and
// no live state. Its row is then all that the next owner needs, so one command can
// move many such sessions, or put them to sleep (H9).

// MoveIdle moves the idle sessions among those requested to other workers, with one command. A session is idle if this
// worker has nothing of it in memory. The response lists the sessions that are not idle. The log decides whether an
// idle session moves, and MoveIdle does not report that. If ctx ends first, the command may still be committed. With
// CheckOnly, MoveIdle only classifies the sessions.
func (src *Source) MoveIdle(ctx context.Context, req *wire.MoveIdleReq) (*wire.MoveIdleResp, error) {
	w, batch := src.w, req.GetBatch()
	switch from := batch.GetSource(); {
	case from.GetWorker() != w.cfg.ID || from.GetIncarnation() != w.Incarnation():
		return nil, wire.Errorf(wire.Code_SOURCE_STALE, "this is not the incarnation that the batch names")
	case len(batch.GetMoves()) > wire.IdleBatchMax:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a batch has at most %d sessions", wire.IdleBatchMax)
	}
	resp := &wire.MoveIdleResp{}
	cmd := &wire.MoveIdle{Source: batch.GetSource(), Targets: batch.GetTargets(), Job: batch.GetJob(), By: batch.GetBy()}
	var reserved []*session
	for _, m := range batch.GetMoves() {
		idle := src.isIdle(m)
		if idle && !req.GetCheckOnly() {
			var s *session
			if s, idle = src.reserveIfIdle(m); s != nil {
				reserved = append(reserved, s)
			}
			if idle {
				cmd.Moves = append(cmd.Moves, m)
			}
		}
		if !idle {
			resp.NotIdle = append(resp.NotIdle, m.GetSession())
		}
		if req.GetCheckOnly() && src.isBatchable(m) {
			resp.Batchable = append(resp.Batchable, m.GetSession())
		}
	}
	if len(cmd.Moves) == 0 {
		releaseSessions(reserved)
		return resp, nil
	}
	cmd.Number = w.numbers.Add(1)
	return resp, src.commitIdleBatch(ctx, &wire.Command{Kind: &wire.Command_MoveIdle{MoveIdle: cmd}}, reserved)
}

func (src *Source) isIdle(m *wire.PlannedMove) bool {
	return src.w.findSession(m.GetSession()) == nil && !src.hasStateToCarry(m)
}

// reserveIfIdle reports whether this worker has nothing of a session in memory. If so, the session cannot be activated
// until the caller passes it to releaseSessions. The caller must release any session that is returned, even if it is
// not idle.
func (src *Source) reserveIfIdle(m *wire.PlannedMove) (s *session, idle bool) {
	s = src.w.reserveSession(m.GetSession())
	return s, s != nil && !src.hasStateToCarry(m) // in this order, because the session may have been served just now
}

// hasStateToCarry reports whether a session has live state on this node, which only a full move can carry. Live state
// can exist without an activation.
func (src *Source) hasStateToCarry(m *wire.PlannedMove) bool {
	return src.w.live.MustMove(m.GetSession(), m.GetEpoch())
}

// reserveSession adds a session to the worker's table with its actor blocked, as if a command were in flight. All work
// for the session is queued until the caller resumes the actor, as releaseSessions does. It returns nil if the table
// has the session already.
func (w *Worker) reserveSession(id string) *session {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sessions[id] != nil {
		return nil
	}
	s := newSession(w, id)
	s.actor = actorCommitting
	w.sessions[id] = s
	return s
}

// releaseSessions resumes the actors that reserveSession has blocked. None of these sessions has an activation, so
// queued work must begin with a command, which the log refuses if the session has moved meanwhile.
func releaseSessions(reserved []*session) {
	for _, s := range reserved {
		s.mu.Lock()
		s.enter(actorWorking)
		s.mu.Unlock()
		s.runActor()
	}
}

// commitIdleBatch proposes a MoveIdle or Sleep command, and waits for its result. The reserved sessions are released
// when the log has answered, even if ctx has ended before.
func (src *Source) commitIdleBatch(ctx context.Context, cmd *wire.Command, reserved []*session) error {
	w := src.w
	done := make(chan error, 1)
	w.propose([]*wire.Command{cmd}, func(res []*wire.Result, err error) {
		if err == nil && res[0].GetCode() != wire.Code_OK {
			err = wire.Errorf(res[0].GetCode(), "the log refused the batch of idle sessions")
		}
		w.spawn(func() {
			releaseSessions(reserved)
			done <- err
		})
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the batch is not committed yet")
	case <-w.ctx.Done():
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
	}
}
