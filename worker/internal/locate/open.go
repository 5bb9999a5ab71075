package locate

import (
	"bytes"
	"context"
	"crypto/subtle"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
)

// openGrace is how long, in log time, an Open may be delayed before the log
// refuses it. Closed sessions are remembered that long (S10).
const openGrace = 60 * time.Second

// Open opens a session: it commits the command in the cell to which the session's id belongs. The command must have no
// owner yet; that cell chooses the owner. Open follows redirections between cells, so the result's code is never
// OTHER_CELL. It fails with BAD_SESSION_ID for a generated id of a type, unless the command has that id's nonce.
func (r *Router) Open(ctx context.Context, o *wire.OpenSession) (res *wire.Result, err error) {
	if !wire.MayOpen(o.GetSession(), o.GetNonce()) {
		return nil, wire.Errorf(
			wire.Code_BAD_SESSION_ID,
			"%q is a generated id, which is opened only once: create a new session",
			o.GetSession(),
		)
	}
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

// ServeOpen opens a session in this cell for a node of another cell, which has already authorized the client. The row
// in the result has only the session's owner, epochs and secret's hash and version, and no state.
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
	if o.GetBy() == wire.OpenedByNode && res.GetRow().GetOwner().GetWorker() == r.cfg.Self().GetWorker() {
		// The next call looks for the session in the local replica. If the wait fails, that call asks the leader.
		_ = r.cfg.AwaitApplied(ctx, res.GetPosition()>>state.PositionBits)
	}
	r.AwaitAnnounced(ctx, res)
	return res, err
}

// AwaitAnnounced returns when messages from other cells can reach the session that a command has opened, if any (C11).
func (r *Router) AwaitAnnounced(ctx context.Context, res *wire.Result) {
	if version := res.GetRecordVersion(); version != 0 && r.cfg.Cells != nil {
		r.cfg.Cells.AwaitAnnounced(ctx, version)
	}
}

// isRevoked reports whether, according to the local replica, the command would be refused because its client's
// credentials are revoked. The result is false if an earlier copy of the same command has opened the session, or if the
// session belongs to another cell.
func (r *Router) isRevoked(o *wire.OpenSession) (revoked bool) {
	r.cfg.View(func(st *state.Reader) {
		revoked = st.Revoked(o.GetSession(), o.GetIdentity(), o.GetIssuedUs())
		if revoked {
			s := st.Header(o.GetSession())
			isInOtherCell := s == nil && st.MissingSessionCode(o.GetSession()) == wire.Code_OTHER_CELL
			isRepeat := s != nil && bytes.Equal(s.Nonce, o.GetNonce())
			revoked = !isInOtherCell && !isRepeat
		}
	})
	return revoked
}

// proposeOpen chooses the first owner of a new session, and proposes the Open in this cell. The parameter forwarded is
// set if another cell has sent the command.
//
// Each Open has a deadline, after which the log refuses late copies. Unless the client's open token has supplied the
// deadline, proposeOpen computes it from the time in the local replica. That time may be old, because only new entries
// advance it. So if the log refuses the Open as too late, proposeOpen proposes it once more, with a deadline based on
// the time in the refusal.
func (r *Router) proposeOpen(ctx context.Context, o *wire.OpenSession, forwarded bool) (*wire.Result, error) {
	o = proto.CloneOf(o)
	o.Owner = r.chooseFirstOwner(o.GetSession(), forwarded)
	if r.cfg.ApplyType != nil {
		if err := r.cfg.ApplyType(o); err != nil {
			return nil, err
		}
	}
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
	r.cfg.View(func(st *state.Reader) { known = st.Cells().OpenClockUS() })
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

// chooseFirstOwner returns the owner for a new session. That is normally this worker. But if this worker drains, lags or
// lacks the session's app, or if another cell has forwarded the Open, chooseFirstOwner picks among all suitable workers
// that seem alive. A client that cannot reach the chosen worker can have another node relay its requests.
func (r *Router) chooseFirstOwner(session string, forwarded bool) *wire.Owner {
	owner := r.cfg.Self()
	r.cfg.View(func(st *state.Reader) {
		self := st.Worker(owner.GetWorker())
		if !forwarded && self.GetState() != wire.WorkerState_WORKER_STATE_DRAINING && !self.GetLags() && !st.LacksApp(self, session) {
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

// seemsDead reports whether Config.Alive considers a node dead. That knowledge comes some seconds before the log
// records the node's fence.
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
	r.cfg.View(func(st *state.Reader) {
		hash, opened := st.LookupOpen(o.GetSession(), o.GetNonce())
		used = opened && subtle.ConstantTimeCompare(o.GetSecretHash(), hash) == 0
	})
	return used
}
