package httpapi

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// probeEvery is the interval at which a cell is probed while requests wait for it, or while it is down.
	probeEvery = 500 * time.Millisecond
	// downAfter is how long a cell must fail before its requests are refused. It is longer than an election.
	downAfter = 5 * time.Second
)

// foreignCell keeps the requests for the sessions of another cell from delaying other requests when that
// cell is down (P9).
type foreignCell struct {
	id    uint32
	views *Views
	// pending has half of each limit of API.pending. It applies in addition.
	pending budget
	// strangers replaces API.strangers while the cell is down.
	strangers *rate.Limiter
	probing   atomic.Bool
	uptime    atomic.Pointer[uptime]
}

// uptime is a context that ends, with a cause of the code RETRY, when a cell is found to be down.
type uptime struct {
	context.Context
	end context.CancelCauseFunc
}

func newUptime() *uptime {
	ctx, end := context.WithCancelCause(context.Background())
	return &uptime{ctx, end}
}

// foreignCells holds the cells for which this node has had requests.
type foreignCells struct {
	views  *Views
	limits *limits
	// ctx ends when the API stops.
	ctx  context.Context
	stop context.CancelFunc
	byID sync.Map
}

// find returns the cell that probably has a session, or nil for this node's cell.
func (cs *foreignCells) find(session string) *foreignCell {
	var id, own uint32
	cs.views.local.View(func(st *store.Store) {
		id, _ = st.Cells().CellOf(session)
		own = st.Cells().ID()
	})
	if id == own {
		return nil
	}
	found, ok := cs.byID.Load(id)
	if !ok {
		c := &foreignCell{id: id, views: cs.views, pending: budget{limits: cs.limits.pending.halved()}, strangers: cs.limits.newStrangerLimiter()}
		c.uptime.Store(newUptime())
		found, _ = cs.byID.LoadOrStore(id, c)
	}
	return found.(*foreignCell)
}

// watch returns the context for a request to c, which also ends when up does. c is probed until that context ends.
func (cs *foreignCells) watch(ctx context.Context, c *foreignCell, up *uptime) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(up, cancel)
	context.AfterFunc(ctx, func() { stop() })
	var probe func()
	probe = func() {
		if ctx.Err() == nil {
			time.AfterFunc(probeEvery, probe)
			c.probe(cs.ctx)
		}
	}
	time.AfterFunc(probeEvery, probe)
	return ctx
}

// probe returns when a majority of the cell responds, or the cell has left the cluster. It ends the cell's uptime if
// that takes longer than downAfter. It does nothing if another probe runs.
func (c *foreignCell) probe(ctx context.Context) {
	if c.probing.Swap(true) {
		return
	}
	defer c.probing.Store(false)
	up, lane := c.uptime.Load(), c.views.lane
	down := time.AfterFunc(downAfter, func() {
		up.end(wire.Errorf(wire.Code_RETRY, "cell %s, which has the session, is unavailable: retry later; a call may still take effect", lane.Name(c.id)))
	})
	for lane.Try(ctx, c.id, methodView, 0, &wire.SessionViewReq{Current: true}, &wire.SessionView{}) != nil && c.isListed() && sleep(ctx, probeEvery) {
	}
	if !down.Stop() {
		c.uptime.Store(newUptime())
	}
	sleep(ctx, probeEvery) // bounds the rate of probes
}

func (c *foreignCell) isListed() (listed bool) {
	c.views.local.View(func(st *store.Store) { listed = st.Cells().Record(c.id) != nil })
	return listed
}
