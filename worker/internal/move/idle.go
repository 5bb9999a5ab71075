package move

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
	batch := req.GetBatch()
	switch {
	case !src.cfg.isSelf(batch.GetSource()):
		return nil, wire.Errorf(wire.Code_SOURCE_STALE, "this is not the incarnation that the batch names")
	case len(batch.GetMoves()) > wire.IdleBatchMax:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a batch has at most %d sessions", wire.IdleBatchMax)
	}
	resp := &wire.MoveIdleResp{}
	cmd := &wire.MoveIdle{Source: batch.GetSource(), Targets: batch.GetTargets(), Job: batch.GetJob(), By: batch.GetBy()}
	var reserved reservations
	for _, m := range batch.GetMoves() {
		idle := src.isIdle(m)
		if idle && !req.GetCheckOnly() {
			idle = src.reserveIfIdle(m, &reserved)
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
		reserved.release()
		return resp, nil
	}
	cmd.Number = src.cfg.NextNumber()
	return resp, src.commitIdleBatch(ctx, &wire.Command{Kind: &wire.Command_MoveIdle{MoveIdle: cmd}}, reserved)
}

// Sleep adds to a Sleep command those of the given sessions that are idle, proposes the command, and waits for its
// result. Those sessions cannot be activated meanwhile.
func (src *Source) Sleep(cmd *wire.Sleep, sessions []*wire.PlannedMove) error {
	var reserved reservations
	for _, m := range sessions {
		if src.isIdle(m) && src.reserveIfIdle(m, &reserved) {
			cmd.Sessions = append(cmd.Sessions, m.GetSession())
		}
	}
	if len(cmd.Sessions) == 0 {
		reserved.release()
		return nil
	}
	cmd.Number = src.cfg.NextNumber()
	return src.commitIdleBatch(src.ctx, &wire.Command{Kind: &wire.Command_Sleep{Sleep: cmd}}, reserved)
}

func (src *Source) isIdle(m *wire.PlannedMove) bool {
	return !src.cfg.Actors.Status(m.GetSession()).InMemory && !src.hasStateToCarry(m)
}

// reservations lists the sessions that are kept inactive until a MoveIdle or Sleep command has a result.
type reservations []Reserved

func (list reservations) release() {
	for _, r := range list {
		r.Release()
	}
}

// reserveIfIdle reports whether this worker has nothing of a session in memory. If so, the session cannot be activated
// until the caller releases the reservations. A session that is not idle may join the reservations too.
func (src *Source) reserveIfIdle(m *wire.PlannedMove, reserved *reservations) bool {
	r := src.cfg.Actors.Reserve(m.GetSession())
	if r != nil {
		*reserved = append(*reserved, r)
	}
	return r != nil && !src.hasStateToCarry(m) // in this order, because the session may have been served just now
}

// hasStateToCarry reports whether a session has live state on this node, which only a full move can carry. Live state
// can exist without an activation.
func (src *Source) hasStateToCarry(m *wire.PlannedMove) bool {
	return src.cfg.Live.MustMove(m.GetSession(), m.GetEpoch())
}

// commitIdleBatch proposes a MoveIdle or Sleep command, and waits for its result. The reserved sessions are released
// when the log has answered, even if ctx has ended before.
func (src *Source) commitIdleBatch(ctx context.Context, cmd *wire.Command, reserved reservations) error {
	done := make(chan error, 1)
	src.cfg.Propose([]*wire.Command{cmd}, func(res []*wire.Result, err error) {
		if err == nil && res[0].GetCode() != wire.Code_OK {
			err = wire.Errorf(res[0].GetCode(), "the log refused the batch of idle sessions")
		}
		src.cfg.Spawn(func() {
			reserved.release()
			done <- err
		})
	})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return wire.Errorf(wire.Code_DEADLINE_EXCEEDED, "the batch is not committed yet")
	case <-src.ctx.Done():
		return wire.Errorf(wire.Code_SHUTTING_DOWN, "the node is shutting down")
	}
}
