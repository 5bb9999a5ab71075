package cells

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// Tasks describes the attempts of tasks on this cell's nodes. The zero value stands for none.
type Tasks struct {
	// Running counts the attempts. A node that does not respond counts as one.
	Running func(context.Context) int
	// Grace is how long a cell without sessions waits for them before it retires.
	Grace time.Duration
}

// taskWait delays the retirement of a cell. An attempt stays on its node when its session leaves, and the other cells
// refuse its reports once the cell has been removed.
type taskWait struct {
	Tasks
	clock     env.Clock
	isWaiting bool
	until     time.Duration
}

// check returns RETRY if the cell is ready to retire but for its tasks, until the grace has passed.
func (w *taskWait) check(ctx context.Context, isEmpty bool) error {
	if !w.isWaiting {
		w.until = w.clock.Now() + w.Grace
	}
	w.isWaiting = isEmpty
	if !isEmpty || w.clock.Now() >= w.until {
		return nil
	}
	if n := w.Running(ctx); n > 0 {
		return wire.Errorf(
			wire.Code_RETRY,
			"%d tasks still run on the cell's nodes: it waits for them, for up to %v (--task-grace)",
			n,
			w.Grace,
		)
	}
	return nil
}
