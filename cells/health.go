package cells

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// pingEvery is the interval between pings of a suspected cell.
	pingEvery = 500 * time.Millisecond
	// silentAfter is how long a request of a client waits for a ping.
	silentAfter = 500 * time.Millisecond
	// DownAfter is how long a cell must be suspected before it is down. It is longer than an election.
	DownAfter = 5 * time.Second
	// FindTimeout bounds FindNode.
	FindTimeout = 2 * time.Second
)

// Health is a node's table of the other cells: which node of each to try first, and whether the cell serves. All
// ports of the node consult it.
//
// A cell is suspected when a request to it fails or is slow. Its nodes are then pinged until one of them serves.
// Only a ping clears a cell, and only pings make it down, because a request may fail for reasons of its own.
type Health struct {
	cfg    *Config
	ctx    context.Context // ends at close
	cancel context.CancelFunc
	jobs   sync.WaitGroup

	mu    sync.Mutex
	cells map[uint32]*cellHealth
}

// cellHealth is one row of the table. Health.mu guards it.
type cellHealth struct {
	contacts map[peer.Servers]contact
	found    []string // see addFound

	suspicion *suspicion    // nil: the cell is presumed to serve
	clearedAt time.Duration // when the last suspicion ended, or the row was added
	// uptime ends when the cell is down, and is replaced when it serves again.
	uptime    context.Context
	endUptime context.CancelCauseFunc
	forced    bool // see ForceDown
}

// suspicion lasts from a failed or slow request until a node of the cell serves.
type suspicion struct {
	since time.Duration
	// cleared is closed when a node serves. silent is closed when all nodes have failed a ping, or after silentAfter.
	cleared, silent chan struct{}
}

func newHealth(cfg *Config) *Health {
	h := &Health{cfg: cfg, cells: map[uint32]*cellHealth{}}
	h.ctx, h.cancel = context.WithCancel(context.Background())
	methodPing.Register(cfg.Services, h.servePing)
	methodPingNode.Register(cfg.Services, h.servePing)
	return h
}

func (h *Health) close() {
	h.mu.Lock()
	h.cancel()
	h.mu.Unlock()
	h.jobs.Wait()
}

func (h *Health) rowLocked(cell uint32) *cellHealth {
	row := h.cells[cell]
	if row == nil {
		row = &cellHealth{contacts: map[peer.Servers]contact{}, clearedAt: h.cfg.Clock.Now()}
		row.uptime, row.endUptime = context.WithCancelCause(context.Background())
		h.cells[cell] = row
	}
	return row
}

// update runs fn on the row of a cell. fn must not read the state machine.
func (h *Health) update(cell uint32, fn func(*cellHealth)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	fn(h.rowLocked(cell))
}

// Uptime returns a context that ends when a cell is down, or has ended if it is down now. Its cause has the code RETRY.
func (h *Health) Uptime(cell uint32) (uptime context.Context) {
	h.update(cell, func(row *cellHealth) { uptime = row.uptime })
	return uptime
}

// Silence returns for how long a cell has been suspected, or 0.
func (h *Health) Silence(cell uint32) (d time.Duration) {
	h.update(cell, func(row *cellHealth) {
		if row.suspicion != nil {
			d = h.cfg.Clock.Now() - row.suspicion.since
		}
	})
	return d
}

func (h *Health) isSuspected(cell uint32) (yes bool) {
	h.update(cell, func(row *cellHealth) { yes = row.suspicion != nil })
	return yes
}

// Responds reports whether a node of a cell serves. It waits for a ping for at most silentAfter, and not at all if the
// cell is known to be silent.
func (h *Health) Responds(ctx context.Context, cell uint32) bool {
	s := h.suspect(cell)
	select {
	case <-s.cleared:
		return true
	case <-s.silent:
	case <-ctx.Done():
	}
	return false
}

// Watch returns the context for a request that may wait long for a cell. It also ends when the cell is down. The cell is
// pinged from time to time until then, or until ctx ends.
func (h *Health) Watch(ctx context.Context, cell uint32) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(h.Uptime(cell), cancel)
	context.AfterFunc(ctx, func() { stop() })
	var check func()
	check = func() {
		if ctx.Err() != nil {
			return
		}
		h.cfg.Clock.AfterFunc(pingEvery, check)
		var due bool
		h.update(cell, func(row *cellHealth) { due = h.cfg.Clock.Now() >= row.clearedAt+pingEvery })
		if due {
			h.suspect(cell)
		}
	}
	h.cfg.Clock.AfterFunc(pingEvery, check)
	return ctx
}

// ForceDown makes a cell count as down since an hour ago, and fails its pings, until undo is called. It is for tests.
func (h *Health) ForceDown(cell uint32) (undo func()) {
	cause := h.errDown(cell)
	h.update(cell, func(row *cellHealth) {
		row.forced = true
		h.suspectLocked(cell, row).since -= time.Hour
		row.endUptime(cause)
	})
	return func() { h.update(cell, func(row *cellHealth) { row.forced = false }) }
}

// suspect returns the suspicion of a cell, and begins one if there is none.
func (h *Health) suspect(cell uint32) (s *suspicion) {
	h.update(cell, func(row *cellHealth) { s = h.suspectLocked(cell, row) })
	return s
}

func (h *Health) suspectLocked(cell uint32, row *cellHealth) *suspicion {
	if row.suspicion == nil {
		s := &suspicion{since: h.cfg.Clock.Now(), cleared: make(chan struct{}), silent: make(chan struct{})}
		row.suspicion = s
		if h.ctx.Err() == nil {
			h.jobs.Go(func() { h.pingUntilCleared(cell, s) })
		} else {
			close(s.silent)
		}
	}
	return row.suspicion
}

// pingUntilCleared begins a round of pings at each interval, so that a node that is cut off delays no other node's ping.
func (h *Health) pingUntilCleared(cell uint32, s *suspicion) {
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	clock, markSilent := h.cfg.Clock, sync.OnceFunc(func() { close(s.silent) })
	defer clock.AfterFunc(silentAfter, markSilent).Stop()
	defer clock.AfterFunc(DownAfter, func() { h.markDown(cell, s) }).Stop()
	for tick := newSignal(); ctx.Err() == nil; tick.wait(ctx, clock, pingEvery) {
		h.jobs.Go(func() {
			if h.servesOrIsGone(ctx, cell) && h.clear(cell, s) {
				cancel()
			} else if ctx.Err() == nil {
				markSilent()
			}
		})
	}
}

func (h *Health) servesOrIsGone(ctx context.Context, cell uint32) (yes bool) {
	h.cfg.read(func(cells state.Cells) { yes = cells.Record(cell) == nil })
	if yes {
		return true
	}
	_, yes = h.pingAll(ctx, cell, attemptTimeout, func(p pong) bool { return p.Serves })
	return yes
}

// clear ends a suspicion, and reports whether it is over.
func (h *Health) clear(cell uint32, s *suspicion) (over bool) {
	h.update(cell, func(row *cellHealth) {
		if row.suspicion == s && !row.forced {
			row.suspicion, row.clearedAt = nil, h.cfg.Clock.Now()
			if row.uptime.Err() != nil {
				row.uptime, row.endUptime = context.WithCancelCause(context.Background())
			}
			close(s.cleared)
		}
		over = row.suspicion != s
	})
	return over
}

func (h *Health) markDown(cell uint32, s *suspicion) {
	cause := h.errDown(cell)
	h.update(cell, func(row *cellHealth) {
		if row.suspicion == s {
			row.endUptime(cause)
		}
	})
}

func (h *Health) errDown(cell uint32) error {
	return wire.Errorf(
		wire.Code_RETRY,
		"cell %s, which has the session, is unavailable: retry later; a call may still take effect",
		h.cfg.nameOf(cell),
	)
}

// FindNode returns the management address of a cell's leader, or else of any of its nodes that responds. It returns RETRY
// if none does. It is for operators, who also need a cell that does not serve.
func (h *Health) FindNode(ctx context.Context, cell uint32) (addr string, leads bool, err error) {
	if addr, leads = h.pingAll(ctx, cell, FindTimeout, func(p pong) bool { return p.Leads }); addr == "" {
		h.suspect(cell)
		return "", false, wire.Errorf(
			wire.Code_RETRY,
			"cell %s is unavailable, because none of its nodes responds: retry",
			h.cfg.nameOf(cell),
		)
	}
	return addr, leads, nil
}

// UpCells returns a function that reports whether a cell is this node's own, or was not suspected at the time of the
// call. It takes no lock.
func (c *Client) UpCells() func(cell uint32) bool {
	own, h, suspected := c.ID(), c.health, map[uint32]bool{}
	h.mu.Lock()
	defer h.mu.Unlock()
	for cell, row := range h.cells {
		suspected[cell] = row.suspicion != nil
	}
	return func(cell uint32) bool { return cell == own || !suspected[cell] }
}
