package worker

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/internal/live"
)

// A handler can crash its process: by a panic in a goroutine that it started, or by running out of
// memory. Its request is retried at the next owner and would crash that too, and so on. So after two
// owners of a session have crashed soon after each other, the next owner records in the log when a
// retried handler begins, and when it ends. If that owner crashes in between, its successor finds the record.
//
// One record is weak evidence: it lasts for a commit even if the handler returns at once, so a node that
// is killed under load often leaves one behind. A request fails only if it was also pending at both earlier
// crashes, or if two owners in a row have left a record of it.

const (
	// lostTogether is the longest time between the crashes of two owners of a session for which the worker suspects
	// that one handler has caused both.
	lostTogether = 30 * time.Second
	// suspectsMax bounds the running handlers that a crashGuard records in the log, so that the record fits into
	// wire.SuspectsBytesMax.
	suspectsMax = 16
)

// crashSeries returns the end of a session's history of owners, as far back as each change of owner followed the end of
// a process, at most lostTogether before the next. Owners that were only partitioned do not count, because they are no
// evidence of a handler that crashes its node.
func crashSeries(history []*wire.OwnerChange) []*wire.OwnerChange {
	i := len(history)
	for i > 0 && history[i-1].GetProcessEnded() {
		isLongBeforeNext := i < len(history) && history[i].GetWallUs()-history[i-1].GetWallUs() >= lostTogether.Microseconds()
		if isLongBeforeNext {
			break
		}
		i--
	}
	return history[i:]
}

// crashGuard keeps a handler that crashes its process from crashing one node after another. A session has one only if
// its last two owners crashed in quick succession. The guard records in the log when a retried handler begins and ends,
// and refuses a handler during which earlier owners have crashed. It is safe for concurrent use.
type crashGuard struct {
	session string
	epoch   uint64
	owner   *wire.Owner
	// previous is the change of owner that followed the first of the last two crashes. gap is the time from there to
	// the change that followed the second.
	previous *wire.OwnerChange
	gap      time.Duration
	// propose proposes commands, and blocks until they have results or ctx ends.
	propose func(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)

	mu     sync.Mutex
	runs   []*wire.Suspects_Run // the handlers that have begun and not ended, here or at crashed owners; oldest first
	number uint64               // the number of the last NoteRun command, by which the store orders them
}

// newCrashGuard returns a guard for a session whose last two owners have crashed in quick succession, and nil for any
// other session.
func (w *Worker) newCrashGuard(row *wire.SessionRow) *crashGuard {
	series := crashSeries(row.GetHistory())
	if len(series) < 2 {
		return nil
	}
	previous, last := series[len(series)-2], series[len(series)-1]
	record := &wire.Suspects{}
	_ = proto.Unmarshal(row.GetSuspects(), record) // only recordRunsAndUnlock writes it
	return &crashGuard{
		session: row.GetId(), epoch: row.GetEpoch(), owner: row.GetOwner(), propose: w.proposeAndWait, number: row.GetSuspectsNumber(),
		previous: previous, gap: time.Duration(last.GetWallUs()-previous.GetWallUs()) * time.Microsecond,
		runs: slices.DeleteFunc(record.GetRuns(), func(run *wire.Suspects_Run) bool {
			return run.GetEpoch() < series[0].GetEpoch() || run.GetEpoch() == row.GetEpoch()
		}),
	}
}

// guardFor returns the session's crashGuard for the epoch of the given record, and creates the guard once in each
// epoch. It returns nil unless the last two owners have crashed. s.mu is held.
func (s *session) guardFor(row *wire.SessionRow) *crashGuard {
	if s.guard == nil || s.guard.epoch != row.GetEpoch() {
		s.guard = s.w.newCrashGuard(row)
	}
	return s.guard
}

// beginRun records in the log that a handler is about to run, waits for that commit, and returns the record to pass to
// endRun. The boolean says that the request was already pending when both earlier owners crashed. beginRun returns nil
// if the records of earlier owners show that this handler crashes its node, so that it must not run again.
func (g *crashGuard) beginRun(ctx context.Context, f handler.Fence, old bool) *wire.Suspects_Run {
	run := &wire.Suspects_Run{Cause: xxhash.Sum64(binary.BigEndian.AppendUint64([]byte(f.Client), f.Seq)), Epoch: g.epoch, Last: old}
	g.mu.Lock()
	ranAtFormerOwner := func(r *wire.Suspects_Run) bool { return r.GetCause() == run.GetCause() && r.GetEpoch() != g.epoch }
	if i := slices.IndexFunc(g.runs, ranAtFormerOwner); i >= 0 {
		if g.runs[i].GetLast() {
			g.mu.Unlock()
			return nil
		}
		run.Last, g.runs = true, slices.Delete(g.runs, i, i+1)
	}
	g.runs = append(g.runs[max(0, len(g.runs)+1-suspectsMax):], run)
	g.recordRunsAndUnlock(ctx)
	return run
}

// endRun records in the log that a handler has returned, and waits for that commit until ctx ends.
func (g *crashGuard) endRun(ctx context.Context, run *wire.Suspects_Run) {
	g.mu.Lock()
	g.runs = slices.DeleteFunc(g.runs, func(r *wire.Suspects_Run) bool { return r == run })
	g.recordRunsAndUnlock(ctx)
}

// recordRunsAndUnlock unlocks g.mu, which the caller holds, and commits the list of running handlers to the log. It waits for
// the commit until ctx ends. It ignores errors: a handler then runs without a record.
func (g *crashGuard) recordRunsAndUnlock(ctx context.Context) {
	g.number++
	note := &wire.NoteRun{Session: g.session, Epoch: g.epoch, Owner: g.owner, Number: g.number}
	note.Suspects, _ = proto.Marshal(&wire.Suspects{Runs: g.runs})
	g.mu.Unlock()
	_, _ = g.propose(ctx, &wire.Command{Kind: &wire.Command_NoteRun{NoteRun: note}})
}

// precedesEpoch reports whether work that was created in the given epoch was already pending when the first of the two
// earlier owners crashed. It reports false for a nil guard.
func (g *crashGuard) precedesEpoch(epoch uint64) bool {
	return g != nil && epoch < g.previous.GetEpoch()
}

// precedesIndex reports whether work that was committed at the given log index was already pending when the first of
// the two earlier owners crashed. It reports false for a nil guard.
func (g *crashGuard) precedesIndex(index uint64) bool {
	return g != nil && index < g.previous.GetIndex()
}

// precedesTime estimates whether work that was due at the first log time was already pending when the first of the two
// earlier owners crashed. The second log time lies after the second crash. Both are in microseconds. It reports false
// for a nil guard.
func (g *crashGuard) precedesTime(us, sinceUS uint64) bool {
	return g != nil && us+microseconds(g.gap) <= sinceUS
}

// isSuspect reports whether a request's handler may have crashed the session's earlier owners.
func (w *Worker) isSuspect(act *activation, r *request) bool {
	// A crash after lostTogether ends the series, so a record would not count.
	return act.guard != nil && r.again && w.mayCrashNode(r) && w.cfg.LogTime() < act.since+microseconds(lostTogether)
}

// crashedNodesError logs that a handler does not run again, and returns the error for its caller.
func (w *Worker) crashedNodesError(session, method string) *wire.Error {
	w.cfg.Logger.Error("a handler does not run again: node after node was lost while it ran", "session", session, "method", method)
	return wire.Errorf(wire.Code_HANDLER_PANIC, "node after node was lost while the handler of %q ran: it does not run again", method)
}

// runGuardedHandler runs a request's handler and returns its Write. If the handler may have crashed the session's
// earlier owners, its start and end are recorded in the log. If the records show that it has, it does not run, and the
// Write has an error as its reply.
func (run *handlerRun) runGuardedHandler() (*wire.Write, error) {
	w, r, act := run.w, run.req, run.batch.act
	if !w.isSuspect(act, r) {
		return run.runHandler()
	}
	noted := act.guard.beginRun(run.Context(), run.fence, r.old)
	if r.crashes = noted == nil; r.crashes {
		return r.failWith(w.crashedNodesError(run.fence.Session, r.method)), nil
	}
	defer act.guard.endRun(w.ctx, noted) // before the batch's next handler, whose crash is not this handler's
	return run.runHandler()
}

// beginResume records in the log that the application's Resume hook is about to run, in case the hook crashes the
// node. It returns a function that records the hook's end without waiting. It returns nil if the hook has crashed
// earlier owners, and must not run again. A nil guard records nothing.
func (g *crashGuard) beginResume(ctx context.Context) (end func()) {
	if g == nil {
		return func() {}
	}
	run := g.beginRun(ctx, handler.Fence{Client: "OnResume"}, false) // the hook did not run before the first crash
	if run == nil {
		return nil
	}
	return func() {
		ended, cancel := context.WithCancel(ctx)
		cancel()
		g.endRun(ended, run)
	}
}

// beginEpoch tells the application that this node now owns the session: it passes the live state, if any, to the
// Resume hook, and waits for the hook. It reports whether the session's live state was lost. s.mu is not held.
func (s *session) beginEpoch(res *wire.Result, state live.State) (lost bool) {
	s.mu.Lock()
	guard := s.guardFor(res.GetRow())
	s.mu.Unlock()
	return s.w.live.BeginEpoch(res, state, guard.beginResume)
}
