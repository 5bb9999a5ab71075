package trust

import (
	"context"
	"crypto/tls"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store"
)

// A restarted node has only the state of its snapshot until a leader tells it which entries are committed. Operators need
// such a node to diagnose a cluster without a quorum, so the node also looks for credentials in its log (P7).

// callIsRevoked asks a node whether it knows the credential with an id as revoked.
var callIsRevoked = peer.Method[string, bool]{Name: "trust.is-revoked", ServedBy: peer.AnyNode}

// unappliedCredentials holds the credentials in the entries that the node had not applied at its start.
type unappliedCredentials struct {
	scan func(visit func(*wire.Command)) error

	mu   sync.Mutex
	byID map[string]*wire.Credential // nil until the log has been read
}

// find returns the credential with an id, or nil. The first call reads the log.
func (u *unappliedCredentials) find(id string) (*wire.Credential, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.byID != nil {
		return u.byID[id], nil
	}
	byID := map[string]*wire.Credential{}
	err := u.scan(func(cmd *wire.Command) {
		for _, c := range store.CredentialsIn(cmd) {
			byID[c.GetId()] = preferRevoked(byID[c.GetId()], c)
		}
	})
	if err != nil {
		return nil, wire.Errorf(wire.Code_NOT_LEADER, "this node cannot read the credentials in its log (%v): try another node", err)
	}
	u.byID = byID
	return byID[id], nil
}

// preferRevoked chooses between two records of one credential, either of which may be nil. A revocation is final.
func preferRevoked(earlier, later *wire.Credential) *wire.Credential {
	if later == nil || earlier.GetRevoked() {
		return earlier
	}
	return later
}

// find returns this node's record of a credential, or nil. Until the node has caught up, a revocation counts even if
// its entry may not be committed.
func (r *Registry) find(id string) (*wire.Credential, error) {
	if r.cfg.HasCaughtUp() {
		return r.read().Find(id), nil
	}
	logged, err := r.unapplied.find(id) // before the state, which gains the entries that leave the log
	return preferRevoked(r.read().Find(id), logged), err
}

func (r *Registry) serveIsRevoked(_ context.Context, id string) (bool, error) {
	record, err := r.find(id)
	return record.GetRevoked(), err
}

// CheckWithPeers fails if this node has not caught up, and a node that it reaches knows the caller as revoked. This
// node may have been down during that revocation.
func (r *Registry) CheckWithPeers(ctx context.Context, c Caller) error {
	if r.cfg.HasCaughtUp() {
		return nil
	}
	return r.askPeers(ctx, c)
}

// Confirm repeats Authenticate before a request is served. A node that no longer applies the log also asks its peers,
// because operators need such a node to learn what is wrong with it. If current is set, the node first catches up, and
// fails with UNAVAILABLE if it cannot.
func (r *Registry) Confirm(ctx context.Context, cs tls.ConnectionState, current bool) error {
	c, err := r.Authenticate(ctx, cs)
	if err != nil || !r.cfg.HasCaughtUp() {
		return err
	}
	if r.cfg.IsStale() {
		if err := r.askPeers(ctx, c); err != nil {
			return err
		}
	}
	if !current {
		return nil
	}
	if err := r.cfg.CatchUp(ctx); err != nil {
		return err
	}
	_, err = r.Authenticate(ctx, cs)
	return err
}

func (r *Registry) askPeers(ctx context.Context, c Caller) error {
	var revoked atomic.Bool
	r.forEachPeer(func(addr string) {
		ctx, cancel := context.WithTimeout(ctx, roster.CallTimeout)
		defer cancel()
		if yes, _ := callIsRevoked.Call(ctx, r.cfg.Roster.Peers, addr, c.ID); yes {
			revoked.Store(true)
		}
	})
	if revoked.Load() {
		return revokedError(c)
	}
	return ctx.Err() // the caller chooses the timeout, and must not cut the calls short with it
}
