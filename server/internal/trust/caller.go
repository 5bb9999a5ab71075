package trust

import (
	"context"
	"crypto/tls"

	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	publicpki "github.com/baton-cluster/baton/pki"
)

// Caller is the sender of an admin request. It is zero for a node's own requests.
type Caller struct {
	ID   string         `json:"id"` // see pki.Holder
	Name string         `json:"name"`
	Role publicpki.Role `json:"role"`
	// Node is the id of the node that admitted the caller, and Authority the authority that it had then.
	Node      string `json:"node"`
	Authority string `json:"authority"`
}

// Maker returns the caller as the maker of a token or of a backup policy.
func (c Caller) Maker() *wire.Maker { return &wire.Maker{Id: c.ID, Authority: c.Authority} }

type callerKey struct{}

// WithCaller returns a context for which CallerOf returns c.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the sender of the admin request whose handler got ctx.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(callerKey{}).(Caller)
	return c
}

// Authenticate returns the sender of a request on the connection cs, also if it fails. It runs for each request,
// because a connection may outlast its credential. It needs no quorum for a credential that this node knows.
func (r *Registry) Authenticate(ctx context.Context, cs tls.ConnectionState) (Caller, error) {
	if role, _ := pki.RoleOf(cs); role == pki.RoleNone {
		return Caller{}, wire.Errorf(wire.Code_NOT_AUTHORISED, "the admin API needs an operator's certificate")
	}
	h := pki.HolderOf(cs.PeerCertificates[0])
	// The authority is read before CheckPeer, so that it is outdated if a lock-out comes in between.
	c := Caller{ID: h.ID, Name: h.Name, Role: publicpki.Role(h.Role), Node: r.cfg.Roster.Self, Authority: r.cfg.Identity.Authority()}
	r.read() // so that CheckPeer knows who has left
	if err := r.cfg.Identity.CheckPeer(cs); err != nil {
		return c, err
	}
	if h.Role == pki.RoleNode { // it acts for a caller, whom it must have checked against the last lock-out
		if _, err := r.cfg.Identity.Verify(cs.PeerCertificates[0].Raw); err != nil {
			return c, errOutdated
		}
		return c, nil
	}
	record, err := r.find(h.ID)
	if err != nil {
		return c, err
	}
	if h.IsNamedOperator() && record == nil {
		if err := r.cfg.CatchUp(ctx); err != nil {
			return c, wire.Errorf(
				wire.Code_NOT_LEADER,
				"this node does not know operator %s yet, and cannot reach a quorum: try another node",
				h.Name,
			)
		}
		record = r.read().Find(h.ID)
	}
	if record != nil {
		c.Name = record.GetName()
	}
	switch now := r.cfg.Clock.Wall(); {
	case record == nil && h.IsNamedOperator():
		return c, wire.Errorf(
			wire.Code_NOT_AUTHORISED,
			"this credential of %s is not on record: `baton token create NAME --role ROLE` makes a new one",
			c.Name,
		)
	case now.After(h.NotAfter) || hasExpired(record, now):
		return c, wire.Errorf(
			wire.Code_NOT_AUTHORISED,
			"this credential of %s has expired: `baton token create NAME --role ROLE` makes a new one",
			c.Name,
		)
	}
	return c, r.Check(c)
}

// errOutdated has the code after which callers try again, at this node or another.
var errOutdated = wire.Errorf(wire.Code_NOT_LEADER, "the node that received the request has not applied the last lock-out yet: retry")

// Check fails if a caller has lost access since a node admitted it, or that node's state was outdated.
func (r *Registry) Check(c Caller) error {
	record, err := r.find(c.ID)
	switch {
	case err != nil:
		return err
	case record.GetRevoked():
		return revokedError(c)
	case r.read().GetSuccession().HasReplaced(c.Authority) || r.cfg.Identity.Succession().HasReplaced(c.Authority):
		return errOutdated
	}
	return nil
}

func revokedError(c Caller) error {
	return wire.Errorf(wire.Code_NOT_AUTHORISED, "this credential of %s was revoked", c.Name)
}
