package task

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// checkDelay is the time from an event to the check of an attempt. The events in that time share one check, and a
	// task whose own call has ended it gets that call's reply first.
	checkDelay = 50 * time.Millisecond
	// checkForeignEvery is how often an attempt is checked while its session is in another cell, whose events this node
	// does not get.
	checkForeignEvery = 500 * time.Millisecond
)

// watcher cancels an attempt if its task was cancelled, a later attempt has begun, or this node's incarnation has ended.
// Without it, an attempt would learn of that only from its next report. It follows the events of the local replica, so an
// idle attempt costs no processor time.
type watcher struct {
	cfg *Config

	mu        sync.Mutex
	bySession map[string][]*watch
}

// watch is the watcher's record of one attempt.
type watch struct {
	*handler.TaskAttempt
	ctx           context.Context // ends with the watch
	cancelAttempt context.CancelCauseFunc
	isScheduled   atomic.Bool
}

// add watches an attempt until the returned function is called.
func (ws *watcher) add(ctx context.Context, cancel context.CancelCauseFunc, info *handler.TaskAttempt) (stop func()) {
	ctx, end := context.WithCancel(ctx)
	w := &watch{TaskAttempt: info, ctx: ctx, cancelAttempt: cancel}
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.bySession[w.Session] = append(ws.bySession[w.Session], w)
	ws.scheduleChecks(checkDelay, w) // its event may have passed already
	return func() {
		end()
		ws.mu.Lock()
		defer ws.mu.Unlock()
		ws.bySession[w.Session] = slices.DeleteFunc(ws.bySession[w.Session], func(other *watch) bool { return other == w })
		if len(ws.bySession[w.Session]) == 0 {
			delete(ws.bySession, w.Session)
		}
	}
}

// CheckAttempts implements handler.TaskRunner.
func (ws *watcher) CheckAttempts(session string) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.scheduleChecks(checkDelay, ws.bySession[session]...)
	if session == "" {
		for _, id := range slices.Sorted(maps.Keys(ws.bySession)) {
			ws.scheduleChecks(checkDelay, ws.bySession[id]...)
		}
	}
}

func (ws *watcher) scheduleChecks(after time.Duration, watches ...*watch) {
	for _, w := range watches {
		if !w.isScheduled.Swap(true) {
			ws.cfg.Clock.AfterFunc(after, func() { ws.check(w) })
		}
	}
}

func (ws *watcher) check(w *watch) {
	if w.ctx.Err() != nil {
		return
	}
	w.isScheduled.Store(false)
	var isHere, hasEnded bool
	ws.cfg.View(func(st *state.Reader) {
		_, isHere = st.Cells().CellOf(w.Session)
		isWanted := st.IsCurrentAttempt(w.Session, w.Ref) && !st.Header(w.Session).Closing
		isCutOff := isHere && !isWanted
		hasEnded = st.Index() >= w.Index && (isCutOff || !st.IsValidOwner(w.Runner))
	})
	if !isHere && !hasEnded {
		hasEnded = ws.cfg.HasEnded(w.ctx, w.Session, w.Epoch, w.Ref)
		ws.scheduleChecks(checkForeignEvery, w)
	}
	if hasEnded && w.ctx.Err() == nil { // after the watch, the attempt's own result may be what has ended it
		w.cancelAttempt(errSuperseded)
	}
}
