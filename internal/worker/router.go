package worker

import (
	"context"
	"crypto/subtle"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The methods that a Router calls in other cells.
const (
	LocateMethod = "session.locate" // Router.ServeLocate
	OpenMethod   = "session.open"   // Router.ServeOpen
)

const (
	// A request to another cell that has no response after pingAfter fails, unless the cell responds to a ping within
	// pingTimeout. Their sum is below the time after which a client avoids this node.
	pingAfter   = 200 * time.Millisecond
	pingTimeout = 500 * time.Millisecond
	// cacheLife and cacheMax bound the age and the number of cached locations.
	cacheLife = 5 * time.Second
	cacheMax  = 1 << 15
)

// Cells reaches the other cells of the cluster. See cells.Client.
type Cells interface {
	Follow(session string, try func(cell uint32) (next uint32, elsewhere bool, err error)) error
	Call(ctx context.Context, cell uint32, method string, req, resp proto.Message) error
	AwaitAnnounced(ctx context.Context, version uint64)
}

// Router finds and opens sessions in the cell that answers for them, and does so for other cells. Errors that
// concern another cell have the code RETRY, because UNAVAILABLE would make a client avoid this node.
type Router struct {
	w     *Worker
	cache locationCache
	ids   idChooser
}

// Router returns the worker's Router.
func (w *Worker) Router() *Router { return &w.router }

func (r *Router) ownCell() (id uint32) {
	r.w.cfg.View(func(st *store.Store) { id = st.Cells().ID() })
	return id
}

// follow is Cells.Follow, also for a worker without Config.Cells.
func (r *Router) follow(session string, try func(cell uint32) (uint32, bool, error)) error {
	if r.w.cfg.Cells == nil {
		_, _, err := try(r.ownCell())
		return err
	}
	return r.w.cfg.Cells.Follow(session, try)
}

// callCell sends a request to another cell. It waits for a slow cell, but not for a dead one.
func (r *Router) callCell(ctx context.Context, cell uint32, method string, req, resp proto.Message) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer r.w.cfg.Clock.AfterFunc(pingAfter, func() {
		r.w.spawn(func() {
			if !r.ping(ctx, cell) {
				cancel()
			}
		})
	}).Stop()
	err := r.w.cfg.Cells.Call(ctx, cell, method, req, resp)
	if code := wire.CodeOf(err); err != nil && code != wire.Code_RETRY && code != wire.Code_STATE_TOO_NEW {
		return wire.Errorf(wire.Code_RETRY, "the session's cell cannot serve at the moment (%s): retry", errorMessage(err))
	}
	return err
}

// ping reports whether a node of another cell serves.
func (r *Router) ping(ctx context.Context, cell uint32) bool {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	return r.w.cfg.Cells.Call(ctx, cell, LocateMethod, &wire.LocateReq{}, &wire.LocateResp{}) == nil
}

// checkServing returns UNAVAILABLE if another cell should try another node.
func (r *Router) checkServing() error {
	if w := r.w; w.closed.Load() || w.Stalled() || w.Incarnation() == 0 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "its nodes are stopping, or have no quorum")
	}
	return nil
}

// locate serves req in the cell that answers for its session. The location is never OTHER_CELL.
func (r *Router) locate(ctx context.Context, req *wire.LocateReq) (resp *wire.LocateResp, err error) {
	err = r.follow(req.GetSession(), func(cell uint32) (uint32, bool, error) {
		resp, err = r.locateIn(ctx, cell, req)
		return resp.GetLocation().GetCell(), resp.GetLocation().GetGone() == wire.Code_OTHER_CELL, err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

func (r *Router) locateIn(ctx context.Context, cell uint32, req *wire.LocateReq) (*wire.LocateResp, error) {
	if cell == r.ownCell() {
		return r.locateHere(ctx, req)
	}
	resp := &wire.LocateResp{}
	err := r.callCell(ctx, cell, LocateMethod, req, resp)
	if loc := resp.GetLocation(); err == nil && !req.GetInLog() && loc.GetValid() && r.hasEnded(loc.GetOwner()) {
		req = proto.CloneOf(req) // the node that has responded lags behind the roster, and may be cut off
		req.InLog = true
		return r.locateIn(ctx, cell, req)
	}
	return resp, err
}

// hasEnded reports whether the local state machine shows that an incarnation of a worker of any cell is over.
func (r *Router) hasEnded(o *wire.Owner) (ended bool) {
	r.w.cfg.View(func(st *store.Store) {
		ended = st.Cells().AnyWorker(o.GetWorker()).GetIncarnation() >= o.GetIncarnation() && !st.Cells().IsValidCaller(o)
	})
	return ended
}

// ServeLocate serves a lookup of another cell's node. It counts towards lookupsMax like a client's.
func (r *Router) ServeLocate(ctx context.Context, req *wire.LocateReq) (*wire.LocateResp, error) {
	if err := r.checkServing(); err != nil || req.GetSession() == "" {
		return &wire.LocateResp{}, err
	}
	return r.locateHere(ctx, req)
}

func (r *Router) locateHere(ctx context.Context, req *wire.LocateReq) (resp *wire.LocateResp, err error) {
	id, hash := req.GetSession(), req.GetSecretHash()
	resp = &wire.LocateResp{}
	var loc *wire.Location
	r.w.cfg.View(func(st *store.Store) {
		loc = st.Location(id)
		resp.AttemptEnded = req.GetAttempt() != nil && loc.GetEpoch() >= req.GetEpoch() && !st.IsCurrentAttempt(id, req.GetAttempt())
	})
	if req.GetInLog() || !loc.GetFound() || loc.GetEpoch() < req.GetEpoch() || len(hash) > 0 && subtle.ConstantTimeCompare(hash, loc.GetSecretHash()) == 0 {
		loc, err = r.w.lookups.locateSession(ctx, id)
	}
	if req.GetAssign() && loc.GetFound() {
		loc, err = r.w.ensureOwner(ctx, id, loc)
	}
	resp.Location = loc
	return resp, err
}

// HasAttemptEnded reports whether a task's attempt is known to be cancelled or superseded, or its session to have
// ended, whichever cell has the session.
func (r *Router) HasAttemptEnded(ctx context.Context, a TaskAttempt) bool {
	ctx, cancel := context.WithTimeout(ctx, attachTimeout)
	defer cancel()
	resp, err := r.locate(ctx, &wire.LocateReq{Session: a.Session, Epoch: a.Epoch, Attempt: a.Ref})
	return err == nil && (resp.GetAttemptEnded() || !resp.GetLocation().GetFound())
}

// open commits an Open, which has no owner yet, in the home of its slot. The result is never OTHER_CELL.
func (r *Router) open(ctx context.Context, o *wire.OpenSession) (res *wire.Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, attachTimeout)
	defer cancel()
	defer r.cache.forget(o.GetSession())
	err = r.follow(o.GetSession(), func(cell uint32) (uint32, bool, error) {
		if cell == r.ownCell() {
			res, err = r.w.openHere(ctx, o, false)
		} else {
			res = &wire.Result{}
			err = r.callCell(ctx, cell, OpenMethod, o, res)
		}
		return res.GetCell(), res.GetCode() == wire.Code_OTHER_CELL, err
	})
	return res, err
}

// ServeOpen serves an Open that a node of another cell has authorized. The result's row has no state.
func (r *Router) ServeOpen(ctx context.Context, o *wire.OpenSession) (*wire.Result, error) {
	if err := r.checkServing(); err != nil {
		return nil, err
	}
	res, err := r.w.openHere(ctx, o, true)
	row := res.GetRow()
	return &wire.Result{Code: res.GetCode(), Cell: res.GetCell(), Row: &wire.SessionRow{
		Owner: row.GetOwner(), Epoch: row.GetEpoch(), FirstEpoch: row.GetFirstEpoch(), SecretHash: row.GetSecretHash(), SecretVersion: row.GetSecretVersion(),
	}}, err
}

// locationCache holds the locations of the sessions in other cells that this node has called recently. It is
// emptied when it is old or full. A wrong entry costs a retry, because owners check all requests.
type locationCache struct {
	mu    sync.Mutex
	since time.Duration
	of    map[string]*wire.Location // a nil entry has proved wrong
}

// get returns a session's location, or nil. wrong is set if the last location has proved wrong.
func (c *locationCache) get(now time.Duration, session string) (loc *wire.Location, wrong bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now-c.since >= cacheLife {
		c.of = nil
	}
	loc, known := c.of[session]
	return loc, known && loc == nil
}

func (c *locationCache) put(now time.Duration, session string, loc *wire.Location) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of == nil || len(c.of) >= cacheMax || now-c.since >= cacheLife {
		c.of, c.since = map[string]*wire.Location{}, now
	}
	c.of[session] = loc
}

// forget marks a session's entry, if it has one, as wrong.
func (c *locationCache) forget(session string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of[session] != nil {
		c.of[session] = nil
	}
}
