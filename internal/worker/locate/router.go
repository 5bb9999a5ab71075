// Package locate finds and opens sessions, in this cell or in the cell that answers for them, and does so for the
// nodes of other cells. It reads the local state machine, and consults the log where that may lag. It serves no session.
package locate

import (
	"context"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Timeout bounds a wait for the log, or for the leader to assign an owner. The client then retries.
const Timeout = 2 * time.Second

// Cells reaches the other cells of the cluster. See cells.Client.
type Cells interface {
	Follow(session string, try func(cell uint32) (next uint32, elsewhere bool, err error)) error
	Locate(ctx context.Context, cell uint32, req *wire.LocateReq) (*wire.LocateResp, error)
	Open(ctx context.Context, cell uint32, o *wire.OpenSession) (*wire.Result, error)
	ProposeForSession(ctx context.Context, cmd *wire.Command) (*wire.Result, error)
	Responds(ctx context.Context, cell uint32) bool
	AwaitAnnounced(ctx context.Context, version uint64)
}

// Leader reads the state of this cell's leader without a log entry. See cluster.Cluster.
type Leader interface {
	Peek(ctx context.Context, session string) (index uint64, loc *wire.Location, err error)
	WaitApplied(ctx context.Context, index uint64) error
}

// Config of a Router. All fields are required but Cells, CatchUp, Leader, Unused and Alive.
type Config struct {
	// Self returns this node's worker, with its current incarnation.
	Self func() *wire.Owner
	// Serving reports whether this node can serve other cells.
	Serving func() bool
	View    func(func(*store.Reader))
	// Changed returns a channel that is closed when View next shows a change.
	Changed func() <-chan struct{}
	// CatchUp returns when View shows all that was committed when it was called.
	CatchUp func(context.Context) error
	// Propose returns the results of commands, or an error when ctx ends.
	Propose func(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	// AwaitApplied returns when View shows the entry with an index, or ctx has ended.
	AwaitApplied func(ctx context.Context, index uint64) error
	// Assign has the leader assign an owner to a session that has none.
	Assign func(ctx context.Context, session string) (*wire.Location, error)
	// Alive reports whether a node seems alive, if that is known.
	Alive func(id string) (alive, known bool)
	// Unused returns those of some sessions that no caller uses at any node.
	Unused func(ctx context.Context, sessions []string) ([]string, error)
	Leader Leader
	Cells  Cells
	Clock  env.Clock
	Rand   io.Reader
	// Spawn runs a function on a goroutine for which the Router's creator waits.
	Spawn func(func())
}

// Router finds and opens sessions. Errors that concern another cell have the code RETRY, because UNAVAILABLE
// would make a client avoid this node. It is safe for concurrent use.
type Router struct {
	cfg                       Config
	ctx                       context.Context // ends when the node stops
	cache                     locationCache
	catchUps, passiveCatchUps catchUps
}

// New returns a Router that works until ctx ends.
func New(ctx context.Context, cfg Config) *Router { return &Router{cfg: cfg, ctx: ctx} }

// OwnCell returns the id of this node's cell.
func (r *Router) OwnCell() (id uint32) {
	r.cfg.View(func(st *store.Reader) { id = st.Cells().ID() })
	return id
}

// Follow is Cells.Follow, also without Config.Cells.
func (r *Router) Follow(session string, try func(cell uint32) (uint32, bool, error)) error {
	if r.cfg.Cells == nil {
		_, _, err := try(r.OwnCell())
		return err
	}
	return r.cfg.Cells.Follow(session, try)
}

// CheckServing returns UNAVAILABLE if another cell should try another node.
func (r *Router) CheckServing() error {
	if !r.cfg.Serving() {
		return wire.Errorf(wire.Code_UNAVAILABLE, "its nodes are stopping, or have no quorum")
	}
	return nil
}

// Locate serves req in the cell that answers for its session. The location is never OTHER_CELL.
func (r *Router) Locate(ctx context.Context, req *wire.LocateReq) (resp *wire.LocateResp, err error) {
	err = r.Follow(req.GetSession(), func(cell uint32) (uint32, bool, error) {
		resp, err = r.locateIn(ctx, cell, req)
		return resp.GetLocation().GetCell(), resp.GetLocation().GetGone() == wire.Code_OTHER_CELL, err
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

func (r *Router) locateIn(ctx context.Context, cell uint32, req *wire.LocateReq) (*wire.LocateResp, error) {
	if cell == r.OwnCell() {
		return r.locateHere(ctx, req)
	}
	resp, err := r.cfg.Cells.Locate(ctx, cell, req)
	if loc := resp.GetLocation(); err == nil && !req.GetInLog() && loc.GetValid() && r.hasEnded(loc.GetOwner()) {
		req = proto.CloneOf(req) // the node that has responded lags behind the roster, and may be cut off
		req.InLog = true
		return r.locateIn(ctx, cell, req)
	}
	return resp, err
}

// hasEnded reports whether the local state machine shows that an incarnation of a worker of any cell is over.
func (r *Router) hasEnded(o *wire.Owner) (ended bool) {
	r.cfg.View(func(st *store.Reader) {
		ended = st.Cells().AnyWorker(o.GetWorker()).GetIncarnation() >= o.GetIncarnation() && !st.Cells().IsValidCaller(o)
	})
	return ended
}

// ServeLocate serves a lookup of another cell's node.
func (r *Router) ServeLocate(ctx context.Context, req *wire.LocateReq) (*wire.LocateResp, error) {
	if err := r.CheckServing(); err != nil {
		return nil, err
	}
	return r.locateHere(ctx, req)
}

func (r *Router) locateHere(ctx context.Context, req *wire.LocateReq) (resp *wire.LocateResp, err error) {
	id, hash := req.GetSession(), req.GetSecretHash()
	resp = &wire.LocateResp{}
	var loc *wire.Location
	r.cfg.View(func(st *store.Reader) {
		loc = st.Location(id)
		resp.AttemptEnded = req.GetAttempt() != nil && loc.GetEpoch() >= req.GetEpoch() && !st.IsCurrentAttempt(id, req.GetAttempt())
	})
	if req.GetInLog() || !fits(loc, hash) || loc.GetEpoch() < req.GetEpoch() {
		loc, err = r.locateCurrent(ctx, id, hash)
	}
	if req.GetAssign() && loc.GetFound() {
		loc, err = r.assignByLeader(ctx, id, loc) // this node is only the other cell's contact
	}
	resp.Location = loc
	return resp, err
}

// HasAttemptEnded reports whether a task's attempt is known to be cancelled or superseded, or its session to have
// ended, whichever cell has the session. The attempt began in epoch.
func (r *Router) HasAttemptEnded(ctx context.Context, session string, epoch uint64, attempt *wire.AttemptRef) bool {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	resp, err := r.Locate(ctx, &wire.LocateReq{Session: session, Epoch: epoch, Attempt: attempt})
	return err == nil && (resp.GetAttemptEnded() || !resp.GetLocation().GetFound())
}
