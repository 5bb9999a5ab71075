package httpapi

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// pollTime is how long a poll waits for a change of its session.
	pollTime = 5 * time.Second
	// viewPauseMin and viewPauseMax bound the backoff between attempts to read a view.
	viewPauseMin = 5 * time.Millisecond
	viewPauseMax = 200 * time.Millisecond
)

var methodView = peer.Method[*wire.SessionViewReq, *wire.SessionView]{
	Name:     "cell.view",
	ServedBy: peer.NodeOfCell,
	Lane:     peer.GatewayLane,
	IsRead:   func(*wire.SessionViewReq) bool { return true },
}

// replica is the subset of state.Reader that the API reads.
type replica interface {
	APITokenByHash(hash []byte) *wire.APIToken
	APITokenByName(name string) *wire.APIToken
	Location(session string) *wire.Location
	Session(id string) (state.Summary, bool)
	Revoked(session, identity string, issuedUS int64) bool
	PushesAfter(session string, after uint64, maxBytes int) (pushes []*wire.Push, next uint64)
	PastPushes(firstEpoch, after uint64, maxBytes int) []*wire.Push
}

// foreignState is the state for a session of another cell. API tokens and the revocations of whole
// identities are local, because each cell has a copy. All else comes from the view, whatever the arguments.
type foreignState struct {
	*state.Reader
	view *wire.SessionView
}

func (f foreignState) Location(string) *wire.Location { return f.view.GetLocation() }

func (f foreignState) Session(string) (state.Summary, bool) {
	summary := state.Summary{Shared: f.view.GetShared(), Identity: f.view.GetIdentity(), IsNew: f.view.GetIsNew()}
	return summary, f.view.GetLocation().GetFound()
}

func (f foreignState) Revoked(_, identity string, issuedUS int64) bool {
	return f.Reader.Revoked("", identity, issuedUS) || slices.ContainsFunc(f.view.GetRevocations(), func(v *wire.Revocation) bool {
		return appliesTo(v, identity) && issuedUS <= v.GetIssuedUs()
	})
}

func (f foreignState) PushesAfter(string, uint64, int) ([]*wire.Push, uint64) {
	return f.view.GetPushes(), f.view.GetNextPush()
}

func (f foreignState) PastPushes(uint64, uint64, int) []*wire.Push { return f.view.GetPushes() }

// appliesTo reports whether a revocation of a session concerns an identity.
func appliesTo(v *wire.Revocation, identity string) bool {
	return v.GetIdentity() == "" || v.GetIdentity() == identity
}

// Replica is this node's copy of its cell's state. All fields are required.
type Replica struct {
	View func(func(*state.Reader))
	// WatchSession is fsm.FSM.WatchSession.
	WatchSession func(id string) (changed <-chan struct{}, stop func())
	// CatchUp returns when View shows all entries that were committed before the call.
	CatchUp func(context.Context) error
	// CatchUpPassively and Locate are those of locate.Router.
	CatchUpPassively func(context.Context) error
	Locate           func(context.Context, *wire.LocateReq) (*wire.LocateResp, error)
	// HasLeader reports whether the node is in contact with a leader, and applies its entries.
	HasLeader func() bool
	// KeepsIdleClients reports whether open event streams should stay at this node although it has no leader.
	KeepsIdleClients func() bool
	// Confirm fails if revocations may have passed this node by.
	Confirm func(context.Context) error
	// KeepAlive is worker.Worker.KeepAlive.
	KeepAlive func(session string) (stop func())
}

func (r *Replica) catchUp(ctx context.Context, passive bool) error {
	if passive {
		return r.CatchUpPassively(ctx)
	}
	return r.CatchUp(ctx)
}

// Views reads sessions from the cells that have them, and serves such reads of this cell's sessions. Every node
// has one, also without a web port.
type Views struct {
	local Replica
	cells *cells.Client
	// accessChanges has, for each slot, the index of the last entry that revoked access to one of its sessions or
	// replaced a secret. Changes up to the index loaded came with a snapshot, and are unknown.
	accessChanges [wire.Slots]atomic.Uint64
	loaded        atomic.Uint64
}

// NewViews returns Views. It calls subscribe, which is fsm.FSM.Subscribe, once.
func NewViews(local Replica, client *cells.Client, subscribe func(func(uint64, []state.Event))) *Views {
	v := &Views{local: local, cells: client}
	subscribe(v.observe)
	local.View(func(st *state.Reader) { v.loaded.Store(st.Index()) })
	return v
}

// RegisterPeerCalls serves the requests of other cells.
func (v *Views) RegisterPeerCalls(s *peer.Services) { methodView.Register(s, v.serve) }

func (v *Views) observe(index uint64, events []state.Event) {
	for _, e := range events {
		if e.Kind == state.EventAccess && e.Session != "" {
			v.accessChanges[wire.SlotOf(e.Session)].Store(index)
		} else if e.Kind == state.EventRestored {
			v.loaded.Store(index)
		}
	}
}

// read returns a view from the cell that answers for the session. It makes one attempt.
func (v *Views) read(ctx context.Context, req *wire.SessionViewReq) (view *wire.SessionView, err error) {
	var wait time.Duration
	if req.GetPoll() != nil {
		wait = pollTime
	}
	err = v.cells.Follow(req.GetSession(), func(cell uint32) (next uint32, elsewhere bool, err error) {
		if cell == v.cells.ID() {
			view, err = v.serve(ctx, req)
		} else {
			view, err = cells.Try(ctx, v.cells, cell, methodView, wait, req)
		}
		return view.GetLocation().GetCell(), view.GetLocation().GetGone() == wire.Code_OTHER_CELL, err
	})
	return view, err
}

// readWithRetries repeats read as retryWhileDown does.
func (v *Views) readWithRetries(ctx context.Context, req *wire.SessionViewReq) (view *wire.SessionView, err error) {
	err = retryWhileDown(ctx, func() (err error) {
		view, err = v.read(ctx, req)
		return err
	})
	return view, err
}

// retryWhileDown repeats a request to a cell until ctx ends, or until it has failed for cells.DownAfter. Its error is RETRY.
func retryWhileDown(ctx context.Context, attempt func() error) error {
	err := attempt()
	pause := env.Backoff{Min: viewPauseMin, Max: viewPauseMax}
	for end := time.Now().Add(cells.DownAfter); err != nil; {
		if time.Now().After(end) || !sleep(ctx, pause.Next()) {
			return wire.Errorf(wire.Code_RETRY, "%s", wire.AsError(err).Message)
		}
		err = attempt()
	}
	return nil
}

// sleep reports false if ctx ends before d has passed.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// serve returns a view from the local state. A poll never gets an older state than its last view.
func (v *Views) serve(ctx context.Context, req *wire.SessionViewReq) (*wire.SessionView, error) {
	poll := req.GetPoll()
	if poll == nil {
		if req.GetCurrent() {
			if err := v.catchUp(ctx, req.GetPassive()); err != nil {
				return nil, err
			}
		}
		return v.buildView(req), nil
	}
	changed, stop := v.local.WatchSession(req.GetSession())
	defer stop()
	defer v.local.KeepAlive(req.GetSession())() // a poll stands for the listeners in another cell
	view := v.buildView(req)
	if !continuesPoll(view, poll) || view.GetIndex() < poll.GetIndex() || !v.local.HasLeader() {
		if err := v.catchUp(ctx, false); err != nil {
			return nil, err
		}
		if view = v.buildView(req); !continuesPoll(view, poll) {
			return view, nil // at once, so that the sender's next poll has an index of this cell's log
		}
	}
	for timeout := time.After(pollTime); !differsFromPoll(view, poll); view = v.buildView(req) {
		select {
		case <-changed:
		case <-timeout:
			return v.buildView(req), nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return view, nil
}

// catchUp fails with UNAVAILABLE, so that the sender tries another node.
func (v *Views) catchUp(ctx context.Context, passive bool) error {
	if err := v.local.catchUp(ctx, passive); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "no majority of the cell's nodes responds: %w", err)
	}
	return nil
}

// continuesPoll reports whether view is from the same log as the poll's last view.
func continuesPoll(view *wire.SessionView, poll *wire.SessionPoll) bool {
	return poll.GetIndex() != 0 && poll.GetCell() == view.GetLocation().GetCell()
}

// differsFromPoll reports whether view has anything that the poll's sender lacks.
func differsFromPoll(view *wire.SessionView, poll *wire.SessionPoll) bool {
	return view.GetLocation().Life() != poll.Life() || view.GetAccess() != poll.GetAccess() || view.GetNextPush() > poll.GetAfter()+1
}

func (v *Views) buildView(req *wire.SessionViewReq) *wire.SessionView {
	view, id, poll := &wire.SessionView{}, req.GetSession(), req.GetPoll()
	v.local.View(func(st *state.Reader) {
		loc := st.Location(id)
		view.Location, view.Index = loc, st.Index()
		switch {
		case loc.GetGone() == wire.Code_OTHER_CELL: // this cell's history of the session is stale
		case poll != nil && !loc.Life().IsSameSession(poll.Life()):
			v.addLastPushes(view, st, req)
		case poll != nil:
			view.Pushes, view.NextPush = st.PushesAfter(id, poll.GetAfter(), batchBytes)
			if view.Access, view.Revocations = readAccess(st, id, loc); view.Access == poll.GetAccess() {
				view.Revocations = nil
			}
		case loc.GetFound():
			s, _ := st.Session(id)
			view.Shared, view.Identity = s.Shared, s.Identity
			view.IsNew = s.IsNew
			_, view.NextPush = st.PushesAfter(id, math.MaxInt64, 0)
			view.Access, view.Revocations = readAccess(st, id, loc)
			view.Revocations = slices.DeleteFunc(
				view.Revocations,
				func(r *wire.Revocation) bool { return !appliesTo(r, req.GetIdentity()) },
			)
		}
	})
	return view
}

// addLastPushes adds the pushes of a polled session that has ended. Its secret and revocations have ended with
// it. So if they may have changed since the poll's last view, the sender gets a gap instead of the pushes (P7).
func (v *Views) addLastPushes(view *wire.SessionView, st *state.Reader, req *wire.SessionViewReq) {
	poll := req.GetPoll()
	pushes := st.PastPushes(poll.GetFirstEpoch(), poll.GetAfter(), math.MaxInt)
	if len(pushes) > 0 {
		view.NextPush = pushes[len(pushes)-1].GetSeq() + 1
	}
	if continuesPoll(view, poll) && max(v.loaded.Load(), v.accessChanges[wire.SlotOf(req.GetSession())].Load()) <= poll.GetIndex() {
		view.Pushes = pushes
	}
}

// readAccess returns a session's revocations, and their digest for wire.SessionView. The digest is the same in
// all cells.
func readAccess(st *state.Reader, id string, loc *wire.Location) (digest uint64, revocations []*wire.Revocation) {
	revocations = st.SessionRevocations(id)
	b := binary.AppendUvarint(binary.AppendUvarint(nil, loc.GetSecretVersion()), loc.GetExpulsions().GetCount())
	for _, r := range revocations {
		b = binary.AppendVarint(binary.AppendUvarint(b, uint64(len(r.GetIdentity()))), r.GetIssuedUs())
		b = append(b, r.GetIdentity()...)
	}
	return xxhash.Sum64(b) | 1, revocations
}
