// Package locate finds the owner of a session and opens new sessions, in whichever cell the session's id belongs to. It
// also answers such requests from the nodes of other cells. It reads the local replica, and consults the log where the
// replica may lag. It serves no session itself.
package locate

import (
	"context"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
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

// Config holds the dependencies of a Router. All fields are required, except Cells, CatchUp, Leader and Alive.
type Config struct {
	// Self returns this node's worker, with its current incarnation.
	Self func() *wire.Owner
	// Serving reports whether this node is able to work: to answer requests from other cells, and to take over an idle
	// session.
	Serving func() bool
	View    func(func(*state.Reader))
	// Changed returns a channel that is closed at the next change of the local replica.
	Changed func() <-chan struct{}
	// CatchUp returns when the local replica has applied all entries that were committed before the call.
	CatchUp func(context.Context) error
	// Propose commits commands in this cell's log, and returns their results. It fails if ctx ends first.
	Propose func(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
	// AwaitApplied returns when the local replica has applied the log entry with the given index, or when ctx ends.
	// It is quick only for commands whose commit the leader announces; see store.FollowersAwait.
	AwaitApplied func(ctx context.Context, index uint64) error
	// Assign has the leader assign an owner to a session that has none.
	Assign func(ctx context.Context, session string) (*wire.Location, error)
	// Alive reports whether a node seems alive. The result known is false if there is no information about the node.
	Alive func(id string) (alive, known bool)
	// ApplyType, if set, adds to an Open what the type of its session decides, such as the TTL.
	ApplyType func(*wire.OpenSession) error
	// NoteTrouble, if set, is told of a session that is wanted, but for which no owner was found.
	NoteTrouble func(session string)
	Leader      Leader
	Cells       Cells
	Clock       env.Clock
	Rand        io.Reader
	// Spawn runs a function on a new goroutine. The worker waits for these goroutines when it stops.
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
	r.cfg.View(func(st *state.Reader) { id = st.Cells().ID() })
	return id
}

// Follow finds the cell that has a session. It calls try with the likeliest cell. As long as try returns true, which
// means that the session is elsewhere, Follow calls try again with the cell that try has returned. Without
// Config.Cells, it calls try once, with this node's cell. It returns the first error.
func (r *Router) Follow(session string, try func(cell uint32) (uint32, bool, error)) error {
	if r.cfg.Cells == nil {
		_, _, err := try(r.OwnCell())
		return err
	}
	return r.cfg.Cells.Follow(session, try)
}

// CheckServing returns UNAVAILABLE if this node cannot answer requests from other cells at the moment. The requesting
// node then tries another node of this cell.
func (r *Router) CheckServing() error {
	if !r.cfg.Serving() {
		return wire.Errorf(wire.Code_UNAVAILABLE, "its nodes are stopping, or have no quorum")
	}
	return nil
}

// Locate looks up a session in the cell that has it, which may be this node's cell. It follows redirections between
// cells, so the location never has the code OTHER_CELL.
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
		// The node that has responded names an owner whose incarnation has ended. So its replica lags, perhaps because
		// the node is cut off. Ask again, through the log.
		req = proto.CloneOf(req)
		req.InLog = true
		return r.locateIn(ctx, cell, req)
	}
	return resp, err
}

// hasEnded reports whether the local replica shows that the owner's incarnation has ended. The owner may be a worker of
// any cell.
func (r *Router) hasEnded(o *wire.Owner) (ended bool) {
	r.cfg.View(func(st *state.Reader) {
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
	r.cfg.View(func(st *state.Reader) {
		loc = st.Location(id)
		resp.AttemptEnded = req.GetAttempt() != nil && loc.GetEpoch() >= req.GetEpoch() && !st.IsCurrentAttempt(id, req.GetAttempt())
	})
	if req.GetInLog() || !fits(loc, hash) || loc.GetEpoch() < req.GetEpoch() {
		loc, err = r.locateCurrent(ctx, id, hash)
	}
	if req.GetAssign() && loc.GetFound() {
		loc, err = r.assignByLeader(ctx, id, loc) // not wakeHere: the client is not connected to this node
	}
	resp.Location = loc
	return resp, err
}

// HasAttemptEnded asks the session's cell whether an attempt of a task is over: because the task was cancelled, a later
// attempt has begun, or the session has ended. The parameter epoch is the session's epoch when the attempt began. The
// result is false if the cell does not answer.
func (r *Router) HasAttemptEnded(ctx context.Context, session string, epoch uint64, attempt *wire.AttemptRef) bool {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	resp, err := r.Locate(ctx, &wire.LocateReq{Session: session, Epoch: epoch, Attempt: attempt})
	return err == nil && (resp.GetAttemptEnded() || !resp.GetLocation().GetFound())
}
