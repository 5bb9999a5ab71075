package handler

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
)

// HasType reports whether a session has a type, even if this node lacks that type at present.
func (g *Guard) HasType(session string) bool {
	return g.TypeOf(session).IsKnown || g.HasHadType != nil && g.HasHadType(session)
}

// IsOfBackend returns Request.IsOfBackend.
func (v *View) IsOfBackend() bool { return v.req.IsOfBackend }

// Attributes returns the session's user, TTL and deadline. Only built-in methods call it, so it needs no lock.
func (v *View) Attributes() wire.Attributes {
	if v.tx == nil {
		return v.state.Attributes()
	}
	if set := cmp.Or(v.tx.attributes, v.tx.over.attributes); set != nil {
		return wire.AttributesOf(set)
	}
	return v.tx.over.base.Attributes()
}

// SetAttributes replaces the session's user, TTL and deadline. These can end the session, so the caller needs the permission
// close. SetAttributes fails with PERMISSION_DENIED, and with BAD_REQUEST if a is invalid or the session has a type.
func (tx *Tx) SetAttributes(a wire.Attributes) error {
	switch err := a.Check(); {
	case err != nil:
		return err
	case tx.req.Permission < wire.Permission_PERMISSION_CLOSE:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "setting a user, a ttl or a deadline needs the permission close")
	case tx.over.guard.HasType(tx.Session()):
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"only a session without a type can get a user, a ttl or a deadline: use an id with another prefix",
		)
	}
	tx.attributes = a.Proto()
	return nil
}
