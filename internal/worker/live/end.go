package live

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

// scheduleEndHook calls Application.End for a holding, once, after any running hook
// of the session. It does not wait; h.over is closed when End has returned.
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

// remove forgets a holding that has ended. l.mu is held.
func (l *Table) remove(session string, h *holding) {
	if l.held[session] == h {
		delete(l.held, session)
	}
	close(h.over)
}

// endFormerEpoch ends the holding of a former epoch before the next epoch begins
// here. It waits for Application.End for at most handler.FreezeGrace.
func (l *Table) endFormerEpoch(row *wire.SessionRow, h *holding) {
	session, why := row.GetId(), handler.EndLost
	if store.IsWokenAfter(row.GetHistory(), h.epoch) {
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

// EndIfEpochOver ends a holding whose epoch is over in the local state machine.
func (l *Table) EndIfEpochOver(session string) {
	if h := l.findBySession(session); h != nil {
		if why := l.findEndReason(session, h); why != "" {
			l.scheduleEndHook(session, h, why)
		}
	}
}

// EndAllSessions ends all holdings: the incarnation that they belong to is over.
func (l *Table) EndAllSessions(why handler.EndReason) {
	for _, id := range l.SessionIDs() {
		// Check the log first: its reason for the end takes precedence over why.
		l.EndIfEpochOver(id)
		if h := l.findBySession(id); h != nil {
			l.scheduleEndHook(id, h, why)
		}
	}
}

// findEndReason returns why the session's epoch is over according to the local state
// machine, "" if it is not.
func (l *Table) findEndReason(session string, h *holding) (why handler.EndReason) {
	l.cfg.View(func(st *store.Reader) {
		sum, found := st.Session(session)
		switch {
		case found && sum.Asleep && sum.Epoch == h.epoch:
			why = handler.EndAsleep
		case found && sum.Epoch <= h.epoch, !found && h.first>>store.PositionBits > st.Index():
		case found && sum.FirstEpoch > h.epoch: // another session has its id
			why = handler.EndClosed
		case found && store.IsWokenAfter(st.History(session), h.epoch):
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
		return handler.EndLost // the move was a later owner's
	}
	return why
}
