package locate

import (
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// cacheLife and cacheMax bound the age and the number of the cached locations of sessions in other cells.
const (
	cacheLife = 5 * time.Second
	cacheMax  = 1 << 15
)

// LocalLocation reads the session's location from the local state machine, which may
// lag.
func (r *Router) LocalLocation(id string) (loc *wire.Location) {
	r.cfg.View(func(st *state.Reader) { loc = st.Location(id) })
	return loc
}

// Find returns the location of a session in any cell, and has an owner assigned if the session has none. The local
// replica may not know a new session yet, so Find asks the log before it reports a session as missing. The location of
// a session in another cell may come from a cache, so the location, including the hash of the session's secret, may be
// as old as cacheLife. The caller must not modify the location.
func (r *Router) Find(ctx context.Context, session string) (*wire.Location, error) {
	if loc := r.LocalLocation(session); loc.GetFound() {
		return r.EnsureOwner(ctx, session, loc)
	}
	loc, wrong := r.cache.get(r.cfg.Clock.Now(), session)
	if loc != nil && !r.hasEnded(loc.GetOwner()) {
		return loc, nil
	}
	loc, err := r.findRemotely(ctx, &wire.LocateReq{Session: session, InLog: wrong})
	if err != nil {
		return nil, err
	}
	if loc, err = r.EnsureOwner(ctx, session, loc); err == nil && loc.GetCell() != r.OwnCell() {
		r.cache.put(r.cfg.Clock.Now(), session, loc)
	}
	return loc, err
}

// FindInLog returns the present location of a session, without relying on a cache or on a replica that may lag. So it
// never returns an earlier session with the same id. Unlike Find, it assigns no owner, so the location may have none.
func (r *Router) FindInLog(ctx context.Context, session string) (*wire.Location, error) {
	return r.findRemotely(ctx, &wire.LocateReq{Session: session, InLog: true})
}

func (r *Router) findRemotely(ctx context.Context, req *wire.LocateReq) (*wire.Location, error) {
	resp, err := r.Locate(ctx, req)
	loc := resp.GetLocation()
	switch {
	case wire.CodeOf(err) == wire.Code_RETRY:
		return nil, err
	case err != nil:
		return nil, wire.Errorf(wire.Code_RETRY, "the log does not answer: %v", err)
	case !loc.GetFound():
		r.cache.forget(req.GetSession())
		return nil, wire.Errorf(loc.GetGone(), "there is no session %q", req.GetSession())
	}
	return loc, nil
}

// CloseUnowned closes a session that has no valid owner, directly through the log. So it works even if no worker can
// serve the session. The command is refused if the session is no longer in the given epoch. Every failure but
// wire.ErrCloseAnswered is RETRY: the session may have got an owner, or may have ended, so the caller must locate it again.
func (r *Router) CloseUnowned(ctx context.Context, c *wire.CloseUnowned) (err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	defer r.cache.forget(c.GetSession())
	cmd := &wire.Command{Kind: &wire.Command_CloseUnowned{CloseUnowned: c}}
	res := make([]*wire.Result, 1)
	if r.cfg.Cells != nil {
		res[0], err = r.cfg.Cells.ProposeForSession(ctx, cmd)
	} else {
		res, err = r.cfg.Propose(ctx, cmd)
	}
	switch {
	case err != nil:
	case res[0].GetCode() == wire.Code_OK:
		return nil
	case res[0].GetCode() == wire.Code_IDEMPOTENCY_KEY_REUSED:
		return wire.ErrCloseAnswered
	}
	return wire.Errorf(wire.Code_RETRY, "the session cannot be closed at the moment: retry")
}

// IsOfUnknownType reports whether, according to the local replica, apps are connected but none has ever served the
// session's type. The session's id is then probably misspelt.
func (r *Router) IsOfUnknownType(session string) (unknown bool) {
	r.cfg.View(func(st *state.Reader) { unknown = st.IsOfUnknownType(session) })
	return unknown
}

// HasCachedOwner reports whether Find has just found the owner of a session in another cell.
func (r *Router) HasCachedOwner(session string) bool {
	loc, _ := r.cache.get(r.cfg.Clock.Now(), session)
	return loc != nil
}

// Forget makes the next Find of a session in another cell consult that cell's log. Call it when the owner that Find
// has returned does not serve the session.
func (r *Router) Forget(session string) { r.cache.forget(session) }

// AwaitOwnerLoss returns when the local state machine shows that the owner in loc is fenced or
// has been replaced, or when ctx ends.
func (r *Router) AwaitOwnerLoss(ctx context.Context, session string, loc *wire.Location) {
	for {
		changed := r.cfg.Changed()
		now := r.LocalLocation(session)
		isReplaced := now.GetEpoch() > loc.GetEpoch()
		isFenced := now.GetEpoch() == loc.GetEpoch() && !now.GetValid()
		hasEndedInOtherCell := now.GetGone() == wire.Code_OTHER_CELL && r.hasEnded(loc.GetOwner())
		if isReplaced || isFenced || hasEndedInOtherCell {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// EnsureOwner returns a location of the session that has a valid owner: loc itself, if its owner is valid. A session
// that is asleep, which means idle and without an owner, is assigned to this node if this node can serve it. In all
// other cases the leader of the session's cell assigns an owner. An assignment costs a log entry, so check the client's
// access before the call (P9).
func (r *Router) EnsureOwner(ctx context.Context, session string, loc *wire.Location) (*wire.Location, error) {
	if loc.GetValid() {
		return loc, nil
	}
	if loc.GetCell() != r.OwnCell() {
		resp, err := r.Locate(ctx, &wire.LocateReq{Session: session, Epoch: loc.GetEpoch(), Assign: true})
		if err == nil && !resp.GetLocation().GetFound() {
			err = wire.Errorf(wire.Code_RETRY, "the session has ended in the meantime: retry")
		}
		return resp.GetLocation(), err
	}
	if loc.IsAsleep() {
		if woken := r.wakeHere(ctx, session, loc.GetEpoch()); woken.GetValid() {
			return woken, nil
		}
	}
	return r.assignByLeader(ctx, session, loc)
}

// wakeHere proposes this worker as the owner of an idle session that has no owner; the parameter epoch is the session's
// last epoch. It returns the session's location after the proposal, whose owner may be another worker. It returns nil
// if the proposal fails, or if this worker is unsuitable because it is not active, lags or lacks the session's app.
func (r *Router) wakeHere(ctx context.Context, session string, epoch uint64) *wire.Location {
	self, suited := r.cfg.Self(), false
	r.cfg.View(func(st *state.Reader) {
		row := st.Worker(self.GetWorker())
		suited = row.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE && !row.GetLags() && !st.LacksApp(row, session)
	})
	if !suited || !r.cfg.Serving() {
		return nil
	}
	assign := &wire.Assign{Session: session, Replaces: epoch, Owner: self, Reason: state.ReasonWoken, By: "caller"}
	res, err := r.cfg.Propose(ctx, &wire.Command{Kind: &wire.Command_Assign{Assign: assign}})
	if err != nil || r.cfg.AwaitApplied(ctx, res[0].GetPosition()>>state.PositionBits) != nil {
		return nil
	}
	return r.LocalLocation(session)
}

// assignByLeader asks this cell's leader to assign an owner to a session of this cell, and returns the new location. If
// loc already has a valid owner, it returns loc. Errors have the code RETRY, except STATE_TOO_NEW.
func (r *Router) assignByLeader(ctx context.Context, session string, loc *wire.Location) (*wire.Location, error) {
	if loc.GetValid() {
		return loc, nil
	}
	assigned, err := r.cfg.Assign(ctx, session)
	if err != nil && r.cfg.NoteTrouble != nil {
		r.cfg.NoteTrouble(session)
	}
	if wire.CodeOf(err) == wire.Code_STATE_TOO_NEW {
		return nil, err
	}
	if err != nil {
		return nil, wire.Errorf(wire.Code_RETRY, "the session has no owner at the moment: retry (%v)", err)
	}
	return assigned, nil
}

// locationCache holds the locations of the sessions in other cells that this node has called recently. It is
// emptied when it is old or full. A wrong entry costs a retry, because owners check all requests.
type locationCache struct {
	mu    sync.Mutex
	since time.Duration
	of    map[string]*wire.Location // by session id; nil marks a session whose cached location has proved wrong
}

// get returns the cached location of a session, or nil. The result wrong is true if the session's last cached location
// has proved wrong, so that the next lookup should consult the log.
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

// forget drops the session's cached location, if there is one, and remembers that the location was wrong.
func (c *locationCache) forget(session string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of[session] != nil {
		c.of[session] = nil
	}
}
