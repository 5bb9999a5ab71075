package worker

import (
	"cmp"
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

// Admission is the result of the node's authorization of a client.
type Admission struct {
	// Grant is the client's grant. nil stands for a client without an identity.
	Grant *wire.Grant
	// Renew, if set, authorizes a standby client again before it is attached.
	Renew func() (*wire.Grant, error)
	// Nonce, if set, comes from the client's open token and replaces the client's
	// own nonce, so that the token opens only one session. DeadlineUS is the
	// token's expiry on the open clock.
	Nonce      []byte
	DeadlineUS uint64
}

// handleOpen opens a session, and attaches the client here or directs it to the owner. It returns nil if it
// has ended the stream.
func (w *Worker) handleOpen(link Link, f *wire.OpenReq, who Admission) (att *attachment) {
	if err := w.checkOpen(f); err != nil {
		endWithError(link, err)
		return
	}
	grant := who.Grant
	grant.Requested = wire.Permission_PERMISSION_CLOSE
	if err := checkMayCall(grant); err != nil {
		endWithError(link, err)
		return
	}
	if w.refuseIfUnavailable(link) {
		return
	}
	nonce := f.GetNonce()
	if who.Nonce != nil {
		nonce = who.Nonce
	} else if f.GetNearby() && !w.router.ids.accepts(w.ctx, f.GetSession(), true) && w.router.ids.offerOtherID(link, "the id is in another cell: use this one") {
		return
	}
	res, err := w.router.open(w.ctx, &wire.OpenSession{
		Session: f.GetSession(), Nonce: nonce, DeadlineUs: who.DeadlineUS, SecretHash: wire.HashSecret(f.GetSecret()), TtlUs: ttlOrDefault(f),
		Shared: f.GetShared(), By: "client", Again: f.GetAgain(),
		Identity: grant.GetIdentity(), Address: grant.GetAddress(), IssuedUs: grant.GetIssuedUs(),
	})
	if err != nil {
		if wire.CodeOf(err) != wire.Code_RETRY || who.Nonce != nil || !w.router.ids.offerOtherID(link, errorMessage(err)) {
			endWithError(link, err)
		}
		return
	}
	code, row := res.GetCode(), res.GetRow()
	if code == wire.Code_OK && !secretMatches(f.GetSecret(), &wire.Location{SecretHash: row.GetSecretHash()}) {
		code = wire.Code_BAD_SECRET
	}
	if who.Nonce != nil {
		code = openTokenCode(code)
	}
	switch code {
	case wire.Code_OK:
		req := &wire.AttachReq{Session: f.GetSession(), Instance: f.GetInstance(), Secret: f.GetSecret(), Fresh: true, Grant: grant}
		grant.FirstEpoch, grant.SecretVersion = row.GetFirstEpoch(), row.GetSecretVersion()
		if !w.isOwner(row.GetOwner()) {
			// The session is in another cell; this node drains; or this is a repeated Open
			// whose first response was lost, and the session has or had an owner.
			return w.handleAttach(link, req)
		}
		return w.attachLocally(link, req, &wire.Location{Found: true, SecretHash: row.GetSecretHash(), Owner: row.GetOwner(), Epoch: row.GetEpoch(), Valid: true})
	case wire.Code_STALE_INCARNATION:
		w.fenceIfIncarnationEnded(w.Incarnation())
	}
	endWithError(link, openError(code))
	return
}

// ttlOrDefault returns the TTL of a new session in microseconds.
func ttlOrDefault(f *wire.OpenReq) uint64 {
	return cmp.Or(f.GetTtlUs(), uint64(wire.TTLDefault/time.Microsecond))
}

// openError returns the client's error for an Open that the log refused.
func openError(code wire.Code) error {
	switch code {
	case wire.Code_STALE_INCARNATION:
		return wire.Errorf(wire.Code_RETRY, "the node that was to own it was fenced: retry")
	case wire.Code_BAD_SECRET:
		return wire.Errorf(code, "the session was opened with another secret")
	case wire.Code_OPEN_TOO_LATE:
		// This node chose the deadline, not the client, so the client may retry.
		return wire.Errorf(wire.Code_RETRY, "the log took too long: retry")
	case wire.Code_SESSION_EXISTS:
		return wire.Errorf(code, "a session of this id is there already: resume it, or choose another id")
	case wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		return wire.Errorf(code, "the session was opened before, and has ended: open another one")
	}
	return wire.Errorf(code, "%s", refusalMessage(code))
}

// openTokenCode translates the result of an Open with an open token into the
// token's error code.
func openTokenCode(code wire.Code) wire.Code {
	switch code {
	case wire.Code_BAD_SECRET, wire.Code_SESSION_CLOSED, wire.Code_SESSION_EXPIRED:
		return wire.Code_TOKEN_USED
	case wire.Code_OPEN_TOO_LATE:
		return wire.Code_TOKEN_EXPIRED
	}
	return code
}

// isNonceUsedByOtherClient reports whether this node knows that a session was opened with
// the nonce by a client with another secret. This saves the log entry that
// would return the same refusal.
func (w *Worker) isNonceUsedByOtherClient(o *wire.OpenSession) (used bool) {
	w.cfg.View(func(st *store.Store) {
		hash, opened := st.LookupOpen(o.GetSession(), o.GetNonce())
		used = opened && subtle.ConstantTimeCompare(o.GetSecretHash(), hash) == 0
	})
	return used
}

func (w *Worker) checkOpen(f *wire.OpenReq) error {
	if err := checkIDs(f.GetSession(), f.GetInstance()); err != nil {
		return err
	}
	ttl := time.Duration(f.GetTtlUs()) * time.Microsecond
	switch {
	case len(f.GetSecret()) != wire.SecretBytes:
		return wire.Errorf(wire.Code_BAD_REQUEST, "a secret has %d bytes", wire.SecretBytes)
	case len(f.GetNonce()) != wire.IDBytes:
		return wire.Errorf(wire.Code_BAD_REQUEST, "a nonce has %d bytes", wire.IDBytes)
	case f.GetTtlUs() > uint64(wire.TTLMax/time.Microsecond), ttl != 0 && ttl < wire.TTLMin:
		return wire.Errorf(wire.Code_BAD_REQUEST, "a ttl is between %v and %v", wire.TTLMin, wire.TTLMax)
	}
	return nil
}

// openHere commits an Open in this cell, and returns when messages from other cells can reach the session (C11).
func (w *Worker) openHere(ctx context.Context, o *wire.OpenSession, forwarded bool) (*wire.Result, error) {
	res, err := w.proposeOpen(ctx, o, forwarded)
	if version := res.GetRecordVersion(); version != 0 && w.cfg.Cells != nil {
		w.cfg.Cells.AwaitAnnounced(ctx, version)
	}
	return res, err
}

// proposeOpen gives an Open an owner, and a deadline unless it has its open token's, and proposes it in
// this cell. The open clock that this node knows may be old: in an idle cluster only the next
// entry advances it. An Open that the log refuses as too late is therefore
// proposed once more, with the time that the refusal carries.
func (w *Worker) proposeOpen(ctx context.Context, o *wire.OpenSession, forwarded bool) (*wire.Result, error) {
	o = proto.CloneOf(o)
	o.Owner = w.chooseFirstOwner(o.GetSession(), forwarded)
	if o.GetDeadlineUs() != 0 {
		if w.isNonceUsedByOtherClient(o) {
			return &wire.Result{Code: wire.Code_TOKEN_USED}, nil
		}
		res, err := w.proposeAndWait(ctx, &wire.Command{Kind: &wire.Command_Open{Open: o}})
		if err != nil {
			return nil, err
		}
		return res[0], nil
	}
	var known uint64
	w.cfg.View(func(st *store.Store) { known = st.Cells().OpenClockUS() })
	for again := false; ; again = true {
		o := proto.CloneOf(o) // copied, because the log may still reference the previous command
		o.DeadlineUs = known + uint64(openGrace/time.Microsecond)
		res, err := w.proposeAndWait(ctx, &wire.Command{Kind: &wire.Command_Open{Open: o}})
		if err != nil {
			return nil, err
		}
		if res[0].GetCode() != wire.Code_OPEN_TOO_LATE || again {
			return res[0], nil
		}
		known = res[0].GetTimeUs()
	}
}

// chooseFirstOwner returns the owner of a new session: this worker, or any worker
// that seems alive if this one drains or another cell has forwarded the Open. (A client that
// cannot reach that worker can use a relay.)
func (w *Worker) chooseFirstOwner(session string, forwarded bool) *wire.Owner {
	owner := w.selfAsOwner()
	w.cfg.View(func(st *store.Store) {
		if !forwarded && st.Worker(w.cfg.ID).GetState() != wire.WorkerState_WORKER_STATE_DRAINING {
			return
		}
		workers := st.Workers()
		candidates := make([]migrate.Candidate, len(workers))
		for i, r := range workers {
			candidates[i] = migrate.Candidate{
				ID: r.GetId(), Incarnation: r.GetIncarnation(), Capacity: r.GetCapacity(),
				Eligible: r.GetState() == wire.WorkerState_WORKER_STATE_ACTIVE && !w.seemsDead(r.GetId()),
			}
		}
		if i, ok := migrate.Place(session, candidates, migrate.PlacementFactor); ok {
			owner = &wire.Owner{Worker: workers[i].GetId(), Incarnation: workers[i].GetIncarnation()}
		}
	})
	return owner
}

// seemsDead reports whether Config.Alive considers a node dead. The log records
// that only some seconds later.
func (w *Worker) seemsDead(id string) bool {
	if w.cfg.Alive == nil {
		return false
	}
	alive, known := w.cfg.Alive(id)
	return known && !alive
}
