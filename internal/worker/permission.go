package worker

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
)

// PermissionOf returns a client's permission in a session that opener has
// opened: the lower of the permissions from its secret or login, and from the
// authorization. By default only the opener may close a session that has an
// identity. PERMISSION_INTERNAL requires the whole secret and an explicit
// grant.
func PermissionOf(g *wire.Grant, opener string) wire.Permission {
	requested, allowed := g.GetRequested(), g.GetAllowed()
	switch {
	case g.GetLogin() != nil:
		return min(requested, cmp.Or(allowed, requested), g.GetLogin().GetPermission())
	case allowed == wire.Permission_PERMISSION_INTERNAL && requested == wire.Permission_PERMISSION_CLOSE:
		return allowed
	case allowed != wire.Permission_PERMISSION_UNSPECIFIED:
		return min(requested, allowed)
	case opener != "" && opener != g.GetIdentity():
		return min(requested, wire.Permission_PERMISSION_CALL)
	}
	return requested
}

// checkMayCall returns PERMISSION_DENIED if a grant lets its client only listen.
func checkMayCall(g *wire.Grant) error {
	switch {
	case g.GetRequested() < wire.Permission_PERMISSION_CALL:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "this secret or ticket only lets a client listen and query")
	case g.GetAllowed() == wire.Permission_PERMISSION_LISTEN:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "this user may only listen and query")
	}
	return nil
}

// matchesGrant reports whether a grant matches the member's identity, this session
// and its current secret. The member may also hold a pass for an earlier
// secret, or for an earlier session of the same id.
func (a *activation) matchesGrant(client string, g *wire.Grant) bool {
	return g.GetIdentity() == a.clientIdentity(client) && g.Life().IsSameSession(a.life) && g.GetSecretVersion() == a.secretVersion &&
		a.admitsLogin(g)
}
