package worker

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// EndReason is the reason why a node no longer owns a session.
type EndReason string

// The reasons that Application.End is called with.
const (
	EndClosed  EndReason = "closed"  // a client or an operator closed the session
	EndExpired EndReason = "expired" // no client was attached for the session's TTL
	EndMoved   EndReason = "moved"   // the session moved to another node, as planned
	// EndLost: the cluster has taken the session from this node, because it seemed dead
	// or was cut off, or the cluster was restored without the session.
	EndLost    EndReason = "lost"
	EndStopped EndReason = "stopped" // this node stops, and still owned the session
)

// scheduleEndHook calls Application.End for a holding, once, after any running hook
// of the session. It does not wait; h.over is closed when End has returned.
func (l *holdings) scheduleEndHook(session string, h *holding, why EndReason) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h.ending {
		return
	}
	h.ending = true
	if !l.w.app.Hooks().End {
		l.remove(session, h)
		return
	}
	l.w.spawn(func() {
		h.turn <- struct{}{}
		l.w.app.callEndHook(session, why)
		<-h.turn
		l.mu.Lock()
		defer l.mu.Unlock()
		l.remove(session, h)
	})
}

// remove forgets a holding that has ended. l.mu is held.
func (l *holdings) remove(session string, h *holding) {
	if l.held[session] == h {
		delete(l.held, session)
	}
	close(h.over)
}

// endFormerEpoch ends the holding of a former epoch before the next epoch begins
// here. It waits for Application.End for at most freezeGrace.
func (l *holdings) endFormerEpoch(session string, h *holding) {
	l.scheduleEndHook(session, h, EndLost)
	late := make(chan struct{})
	defer l.w.cfg.Clock.AfterFunc(freezeGrace, func() { close(late) }).Stop()
	select {
	case <-h.over:
	case <-l.w.ctx.Done():
	case <-late:
		l.w.cfg.Logger.Error("the application's OnEnd does not return", "session", session, "after", freezeGrace)
	}
}

// endIfEpochOver ends a holding whose epoch is over in the local state machine
// (see deactivateIfEpochOver).
func (l *holdings) endIfEpochOver(session string) {
	if h := l.findBySession(session); h != nil {
		if why := l.findEndReason(session, h); why != "" {
			l.scheduleEndHook(session, h, why)
		}
	}
}

// endAllSessions ends all holdings: the incarnation that they belong to is over.
func (l *holdings) endAllSessions(why EndReason) {
	for _, id := range l.sessionIDs() {
		// Check the log first: its reason for the end takes precedence over why.
		l.endIfEpochOver(id)
		if h := l.findBySession(id); h != nil {
			l.scheduleEndHook(id, h, why)
		}
	}
}

// findEndReason returns why the session's epoch is over according to the local state
// machine, "" if it is not.
func (l *holdings) findEndReason(session string, h *holding) (why EndReason) {
	l.w.cfg.View(func(st *store.Store) {
		sum, found := st.Session(session)
		switch {
		case found && sum.Epoch <= h.epoch, !found && h.first>>store.PositionBits > st.Index():
		case found && st.OwnedThroughMigration(session):
			why = EndMoved
		case found:
			why = EndLost
		default:
			switch st.Location(session).GetGone() {
			case wire.Code_SESSION_CLOSED:
				why = EndClosed
			case wire.Code_SESSION_EXPIRED:
				why = EndExpired
			case wire.Code_OTHER_CELL:
				why = EndMoved
			default:
				why = EndLost
			}
		}
	})
	if why == EndMoved && l.w.app.Hooks().Freeze && !h.frozen.Load() {
		return EndLost // the move was a later owner's
	}
	return why
}
