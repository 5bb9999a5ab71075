package app

import (
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
)

// A session's memory is data that an app keeps in its process beside the replicated state, such as the world of a game.
// An app cannot undo a handler's changes of that memory. If the node drops the handler's result, the app must rebuild
// the memory from the state, and loses everything that it had not saved. So no caller may be able to make the node drop
// a result.

// The kinds of data that an app may keep in its process for a session, as the app declares them for the session's type.
const (
	memoryCache = "cache" // only handlers change the data, so it can be rebuilt from the state
	memoryLive  = "live"  // the data may have changes that are not saved in the state yet
)

// protectMemory prepares a run that may change data in the app's memory, which the app cannot undo. Afterwards the
// run's caller can no longer cancel the run. If the memory may have unsaved changes, the run must also be the first of
// its batch, so that the refusal of an earlier Write cannot drop its result. See handler.Tx.Protect for the errors.
// protectMemory does nothing for a query, or for a session type without memory, ticks or signal handlers.
func (r *run) protectMemory(app choice) error {
	session := r.req.Session
	typ, _ := typeOf(session)
	t := app.conn.types[typ]
	if r.tx == nil || app.kind == kindQuery || !t.Room {
		return nil
	}
	return r.tx.Protect(t.Memory == memoryLive && app.conn.hosts(session))
}

// itemBytesFor returns the size of the session's collections, or nil if the app keeps no memory for the session's type.
func (r *run) itemBytesFor(c *conn) *uint64 {
	if typ, _ := typeOf(r.req.Session); c.types[typ].Memory == "" {
		return nil
	}
	var sum uint64
	for _, collection := range r.view.Collections() {
		sum += collection.GetBytes()
	}
	return &sum
}

// Release tells the apps to free what they keep in memory for a session. The worker calls it when the session's
// activation has ended. hasEnded is set if the session no longer exists.
func (p *Pool) Release(session string, epoch uint64, hasEnded bool) {
	reason := "released"
	if hasEnded {
		reason = "ended"
	}
	p.freeMemory(notice{Type: "free", Session: session, Epoch: epoch, Reason: reason}, nil)
}

// freeMemory sends the notice to each app that may keep data in memory for the notice's session, so that the app drops
// the data. It skips the app in except, which may be nil.
func (p *Pool) freeMemory(free notice, except *conn) {
	typ, _ := typeOf(free.Session)
	for _, c := range p.connections() {
		if t := c.typeServing(typ, free.Session); t != nil && t.Memory != "" && c != except {
			c.notifyLater(free)
		}
	}
}

// The reasons for which an app's unsaved data of a session is lost, as far as the node detects the loss itself.
const (
	lossAppLost    = "app_lost"
	lossSaveFailed = "save_failed"
)

// lossReasons lists all reasons for which an app's unsaved data of a session is lost: first the two that the node
// detects, and then the reasons that apps report.
var lossReasons = [...]string{lossAppLost, lossSaveFailed, "handler_failed", "not_committed", "state_changed", "owner_lost"}

// reportedLossesMax bounds the losses of unsaved session data that an app may report in one result.
const reportedLossesMax = 256

// memoryLosses counts how often an app has lost unsaved changes of the data that it keeps in memory for a session. It
// has one counter for each entry of lossReasons.
type memoryLosses [len(lossReasons)]atomic.Uint64

// record logs that an app has lost unsaved data of a session, and counts the loss under its reason. A reason that is
// not in lossReasons is only logged.
func (l *memoryLosses) record(log *slog.Logger, session, reason string) {
	log.Warn("a session's memory has lost the changes since its last save", "session", session, "reason", reason)
	if i := slices.Index(lossReasons[:], reason); i >= 0 {
		l[i].Add(1)
	}
}

func (l *memoryLosses) byReason() map[string]uint64 {
	counts := map[string]uint64{}
	for i, reason := range lossReasons {
		counts[reason] = l[i].Load()
	}
	return counts
}

// recordReportedLosses logs and counts the losses of unsaved session data that an app has listed, as JSON, in a result.
// The losses may concern other sessions than the result does.
func (p *Pool) recordReportedLosses(c *conn, list []byte) {
	if len(list) == 0 {
		return
	}
	var losses []struct{ Session, Reason string }
	if err := decodeBounded(list, reportedLossesMax, &losses); err != nil {
		c.log.Error("an app sent an invalid list of losses", "err", wire.Clip(err.Error(), 200))
		return
	}
	for _, loss := range losses {
		p.memoryLosses.record(c.log, wire.Clip(loss.Session, wire.SessionIDBytesMax), wire.Clip(loss.Reason, labelBytesMax))
	}
}
