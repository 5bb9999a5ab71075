package live

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// scheduleEndHook tells the application that this node's ownership of the session, which h records, has ended. It calls
// Application.End on another goroutine, after any running hook of the session, and then removes h from the table. Only
// the first call for a holding has an effect. It does not wait; h.over is closed when End has returned.
func (l *Table) scheduleEndHook(session string, h *holding, why handler.EndReason) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h.ending {
		return
	}
	h.ending = true
	if !l.cfg.App.Hooks().End {
		l.remove(session, h)
		return
	}
	l.cfg.Spawn(func() {
		h.turn <- struct{}{}
		l.cfg.App.CallEndHook(session, why)
		<-h.turn
		l.mu.Lock()
		defer l.mu.Unlock()
		l.remove(session, h)
	})
}

// remove deletes the record of an ownership that has ended, unless a later epoch has replaced the record, and wakes the
// goroutines that wait for h.over. l.mu is held.
func (l *Table) remove(session string, h *holding) {
	if l.held[session] == h {
		delete(l.held, session)
	}
	close(h.over)
}

// endFormerEpoch calls Application.End for h, the record of an earlier epoch of the session, because this node is about
// to serve the session in the new epoch of row. It waits for End to return for at most handler.FreezeGrace.
func (l *Table) endFormerEpoch(row *wire.SessionRow, h *holding) {
	session, why := row.GetId(), handler.EndLost
	if state.IsWokenAfter(row.GetHistory(), h.epoch) {
		why = handler.EndAsleep
	}
	l.scheduleEndHook(session, h, why)
	late := make(chan struct{})
	defer l.cfg.Clock.AfterFunc(handler.FreezeGrace, func() { close(late) }).Stop()
	select {
	case <-h.over:
	case <-l.ctx.Done():
	case <-late:
		l.cfg.App.Log.Error("the application's OnEnd does not return", "session", session, "after", handler.FreezeGrace)
	}
}

// EndIfEpochOver schedules Application.End for the session if the local replica shows that the epoch in which this node
// owned the session is over.
func (l *Table) EndIfEpochOver(session string) {
	if h := l.findBySession(session); h != nil {
		if why := l.findEndReason(session, h); why != "" {
			l.scheduleEndHook(session, h, why)
		}
	}
}

// EndAllSessions schedules Application.End for every session in the table, because the worker's incarnation is over.
// The hook gets the given reason, unless the local replica shows another reason for that session.
func (l *Table) EndAllSessions(why handler.EndReason) {
	for _, id := range l.SessionIDs() {
		// Check the log first: its reason for the end takes precedence over why.
		l.EndIfEpochOver(id)
		if h := l.findBySession(id); h != nil {
			l.scheduleEndHook(id, h, why)
		}
	}
}

// findEndReason returns why this node's ownership of the session in the epoch of h has ended, according to the local
// replica. It returns "" if the epoch is not over, or if the replica lags too far to tell.
func (l *Table) findEndReason(session string, h *holding) (why handler.EndReason) {
	l.cfg.View(func(st *state.Reader) {
		sum, found := st.Session(session)
		switch {
		case found && sum.Asleep && sum.Epoch == h.epoch:
			why = handler.EndAsleep
		case found && sum.Epoch <= h.epoch, !found && h.first>>state.PositionBits > st.Index(): // not over, or the replica lags
		case found && sum.FirstEpoch > h.epoch: // another session has its id
			why = handler.EndClosed
		case found && state.IsWokenAfter(st.History(session), h.epoch):
			why = handler.EndAsleep
		case found && st.OwnedThroughMigration(session):
			why = handler.EndMoved
		case found:
			why = handler.EndLost
		default:
			switch st.Location(session).GetGone() {
			case wire.Code_SESSION_CLOSED:
				why = handler.EndClosed
			case wire.Code_SESSION_EXPIRED:
				why = handler.EndExpired
			case wire.Code_OTHER_CELL:
				why = handler.EndMoved
			default:
				why = handler.EndLost
			}
		}
	})
	if why == handler.EndMoved && l.cfg.App.Hooks().Freeze && !h.frozen.Load() {
		return handler.EndLost // a later owner has moved the session; this node never handed over its live state
	}
	return why
}
