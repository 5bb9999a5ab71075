package locate

import (
	"bytes"
	"context"
	"crypto/subtle"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// openGrace is how long, in log time, an Open may be delayed before the log
// refuses it. Closed sessions are remembered that long (S10).
const openGrace = 60 * time.Second

// Open commits an Open, which has no owner yet, in the home of its slot. The result is never OTHER_CELL.
func (r *Router) Open(ctx context.Context, o *wire.OpenSession) (res *wire.Result, err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	defer r.cache.forget(o.GetSession())
	err = r.Follow(o.GetSession(), func(cell uint32) (uint32, bool, error) {
		if cell == r.OwnCell() {
			res, err = r.openHere(ctx, o, false)
		} else {
			res, err = r.cfg.Cells.Open(ctx, cell, o)
		}
		return res.GetCell(), res.GetCode() == wire.Code_OTHER_CELL, err
	})
	return res, err
}

// ServeOpen serves an Open that a node of another cell has authorized. The result's row has no state.
func (r *Router) ServeOpen(ctx context.Context, o *wire.OpenSession) (*wire.Result, error) {
	if err := r.CheckServing(); err != nil {
		return nil, err
	}
	res, err := r.openHere(ctx, o, true)
	row := res.GetRow()
	return &wire.Result{Code: res.GetCode(), Cell: res.GetCell(), Row: &wire.SessionRow{
		Owner:         row.GetOwner(),
		Epoch:         row.GetEpoch(),
		FirstEpoch:    row.GetFirstEpoch(),
		SecretHash:    row.GetSecretHash(),
		SecretVersion: row.GetSecretVersion(),
	}}, err
}

// openHere commits an Open in this cell, and returns when messages from other cells can reach the session (C11).
func (r *Router) openHere(ctx context.Context, o *wire.OpenSession, forwarded bool) (*wire.Result, error) {
	if r.cfg.Leader != nil && r.isRevoked(o) && r.CatchUpPassively(ctx) == nil && r.isRevoked(o) { // the refusal costs no log entry
		return &wire.Result{Code: wire.Code_REVOKED}, nil
	}
	res, err := r.proposeOpen(ctx, o, forwarded)
	if idle := res.GetIdle(); len(idle) > 0 {
		res, err = r.openInPlaceOf(ctx, o, idle, forwarded)
	}
	if version := res.GetRecordVersion(); version != 0 && r.cfg.Cells != nil {
		r.cfg.Cells.AwaitAnnounced(ctx, version)
	}
	return res, err
}

// isRevoked reports whether the local state machine would refuse an Open for its credentials. It is false if an
// earlier copy has opened the session.
func (r *Router) isRevoked(o *wire.OpenSession) (revoked bool) {
	r.cfg.View(func(st *store.Reader) {
		revoked = st.Revoked(o.GetSession(), o.GetIdentity(), o.GetIssuedUs())
		if revoked {
			s := st.Header(o.GetSession())
			revoked = s == nil && st.MissingSessionCode(o.GetSession()) != wire.Code_OTHER_CELL ||
				s != nil && !bytes.Equal(s.Nonce, o.GetNonce())
		}
	})
	return revoked
}

// openInPlaceOf proposes an Open again that needs the room of idle sessions, and lets it end those that nobody uses.
func (r *Router) openInPlaceOf(ctx context.Context, o *wire.OpenSession, idle []string, forwarded bool) (_ *wire.Result, err error) {
	o = proto.CloneOf(o)
	o.Checked, o.Unused = true, idle
	if r.cfg.Unused != nil {
		if o.Unused, err = r.cfg.Unused(ctx, idle); err != nil {
			return nil, err
		}
	}
	return r.proposeOpen(ctx, o, forwarded)
}

// proposeOpen gives an Open an owner, and a deadline unless it has its open token's, and proposes it in
// this cell. The open clock that this node knows may be old: in an idle cluster only the next
// entry advances it. An Open that the log refuses as too late is therefore
// proposed once more, with the time that the refusal carries.
func (r *Router) proposeOpen(ctx context.Context, o *wire.OpenSession, forwarded bool) (*wire.Result, error) {
	o = proto.CloneOf(o)
	o.Owner = r.chooseFirstOwner(o.GetSession(), forwarded)
	if o.GetDeadlineUs() != 0 {
		if r.isNonceUsedByOtherClient(o) {
			return &wire.Result{Code: wire.Code_TOKEN_USED}, nil
		}
		res, err := r.cfg.Propose(ctx, &wire.Command{Kind: &wire.Command_Open{Open: o}})
		if err != nil {
			return nil, err
		}
		return res[0], nil
	}
	var known uint64
	r.cfg.View(func(st *store.Reader) { known = st.Cells().OpenClockUS() })
	for again := false; ; again = true {
		o := proto.CloneOf(o) // copied, because the log may still reference the previous command
		o.DeadlineUs = known + uint64(openGrace/time.Microsecond)
		res, err := r.cfg.Propose(ctx, &wire.Command{Kind: &wire.Command_Open{Open: o}})
		if err != nil {
			return nil, err
		}
		if res[0].GetCode() != wire.Code_OPEN_TOO_LATE || again {
			return res[0], nil
		}
		known = res[0].GetTimeUs()
	}
}

// chooseFirstOwner returns the owner of a new session: this worker, or any suited worker that seems alive if this one
// drains, lacks the session's app, or another cell has forwarded the Open. (A client that cannot reach that worker can use
// a relay.)
func (r *Router) chooseFirstOwner(session string, forwarded bool) *wire.Owner {
	owner := r.cfg.Self()
	r.cfg.View(func(st *store.Reader) {
		if self := st.Worker(
			owner.GetWorker(),
		); !forwarded && self.GetState() != wire.WorkerState_WORKER_STATE_DRAINING &&
			!st.LacksApp(self, session) {
			return
		}
		candidates := migrate.Candidates(st.Workers())
		for i, c := range candidates {
			candidates[i].Eligible = c.Eligible && !r.seemsDead(c.ID)
		}
		if i, ok := migrate.Place(session, migrate.Suited(candidates, session, 0), migrate.PlacementFactor); ok {
			owner = candidates[i].Owner()
		}
	})
	return owner
}

// seemsDead reports whether Config.Alive considers a node dead. The log records
// that only some seconds later.
func (r *Router) seemsDead(id string) bool {
	if r.cfg.Alive == nil {
		return false
	}
	alive, known := r.cfg.Alive(id)
	return known && !alive
}

// isNonceUsedByOtherClient reports whether this node knows that a session was opened with
// the nonce by a client with another secret. This saves the log entry that
// would return the same refusal.
func (r *Router) isNonceUsedByOtherClient(o *wire.OpenSession) (used bool) {
	r.cfg.View(func(st *store.Reader) {
		hash, opened := st.LookupOpen(o.GetSession(), o.GetNonce())
		used = opened && subtle.ConstantTimeCompare(o.GetSecretHash(), hash) == 0
	})
	return used
}
