package app

import (
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
)

// An app cannot undo a handler's changes of a session's memory. If the node drops the handler's result, the app builds the
// memory again from the state, and loses what it had not saved. So no caller may be able to make the node drop a result.

// The kinds of memory in a manifest.
const (
	memoryCache = "cache" // only handlers change it, so the state has all of it
	memoryLive  = "live"  // it may have changes that the state lacks
)

// protectMemory keeps the run's own caller, and the callers before it, from having its result dropped.
func (r *run) protectMemory(app choice) error {
	session := r.req.Session
	typ, _ := typeOf(session)
	t := app.conn.types[typ]
	if r.tx == nil || app.kind == kindQuery || !t.Room {
		return nil
	}
	return r.tx.Protect(t.Memory == memoryLive && app.conn.hosts(session))
}

// Release lets the apps free their memory of a session. It is valid only for the labels of an activation, which has ended.
func (p *Pool) Release(session string, epoch uint64, hasEnded bool) {
	reason := "released"
	if hasEnded {
		reason = "ended"
	}
	p.freeMemory(notice{Type: "free", Session: session, Epoch: epoch, Reason: reason}, nil)
}

// freeMemory sends a message "free" to each app that may have a memory of its session, except one.
func (p *Pool) freeMemory(free notice, except *conn) {
	typ, _ := typeOf(free.Session)
	for _, c := range p.connections() {
		if t := c.typeServing(typ, free.Session); t != nil && t.Memory != "" && c != except {
			c.notifyLater(free)
		}
	}
}

// The reasons for the loss of a memory that the node finds itself.
const (
	lossAppLost    = "app_lost"
	lossSaveFailed = "save_failed"
)

// lossReasons also has the reasons that apps report.
var lossReasons = [...]string{lossAppLost, lossSaveFailed, "handler_failed", "not_committed", "state_changed", "owner_lost"}

// reportedLossesMax bounds the losses in one result.
const reportedLossesMax = 256

// memoryLosses counts the memories that were lost with unsaved changes, in the order of lossReasons.
type memoryLosses [len(lossReasons)]atomic.Uint64

// record logs and counts a loss. It ignores the count for an unknown reason.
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

// recordReportedLosses records the losses that an app has added to a result. They may be of any session.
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
