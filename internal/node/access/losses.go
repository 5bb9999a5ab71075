package access

import (
	"context"
	"slices"
	"sync"

	"github.com/baton-cluster/baton/internal/node/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// lossWatch calls lost whenever a worker in any cell has stopped or crashed, which ends its incarnation.
type lossWatch struct {
	view    func(func(*store.Reader))
	lost    func()
	changed chan struct{}

	mu    sync.Mutex
	valid []*wire.Owner // at the last check
}

// observe is a subscriber of the state machine. It does not block.
func (w *lossWatch) observe(_ uint64, events []store.Event) {
	if slices.ContainsFunc(events, func(e store.Event) bool {
		return e.Kind == store.EventWorker || e.Kind == store.EventForeignWorker || e.Kind == store.EventRestored
	}) {
		select {
		case w.changed <- struct{}{}:
		default:
		}
	}
}

func (w *lossWatch) run(ctx context.Context) {
	for {
		select {
		case <-w.changed:
			w.check()
		case <-ctx.Done():
			return
		}
	}
}

func (w *lossWatch) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	var ended bool
	w.view(func(st *store.Reader) {
		ended = slices.ContainsFunc(w.valid, func(o *wire.Owner) bool { return !st.Cells().IsValidCaller(o) })
		w.valid = w.valid[:0]
		for _, row := range slices.Concat(st.Workers(), roster.ListForeignWorkers(st)) {
			if o := (&wire.Owner{Worker: row.GetId(), Incarnation: row.GetIncarnation()}); st.Cells().IsValidCaller(o) {
				w.valid = append(w.valid, o)
			}
		}
	})
	if ended {
		w.lost()
	}
}
