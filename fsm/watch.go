package fsm

import (
	"sync"

	"github.com/baton-cluster/baton/store/state"
)

// sessionWatchers holds the channels of WatchSession, by session id.
type sessionWatchers struct {
	mu sync.Mutex
	of map[string]map[chan struct{}]struct{}
}

// WatchSession returns a channel that receives after a session has pushed, was opened, has ended or
// changed its owner, after a revocation that names it, and after a snapshot was restored. Signals
// that are not received merge into one. Call WatchSession before the first View, and stop at the end.
func (f *FSM) WatchSession(id string) (changed <-chan struct{}, stop func()) {
	w, c := &f.watchers, make(chan struct{}, 1)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.of == nil {
		w.of = map[string]map[chan struct{}]struct{}{}
	}
	if w.of[id] == nil {
		w.of[id] = map[chan struct{}]struct{}{}
	}
	w.of[id][c] = struct{}{}
	return c, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.of[id], c)
		if len(w.of[id]) == 0 {
			delete(w.of, id)
		}
	}
}

// wake signals the watchers of the sessions that have pushed, or that an event names.
func (w *sessionWatchers) wake(pushed []string, events []state.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range pushed {
		w.signal(id)
	}
	for _, e := range events {
		if e.Kind == state.EventSession || e.Kind == state.EventAccess {
			w.signal(e.Session)
		}
	}
}

func (w *sessionWatchers) wakeAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id := range w.of {
		w.signal(id)
	}
}

// signal never blocks. w.mu is held.
func (w *sessionWatchers) signal(id string) {
	for c := range w.of[id] {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}
