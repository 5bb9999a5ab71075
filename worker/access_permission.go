package worker

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// PermissionOf returns what a client may do in a session. The string is the user who opened the session. The result is
// the lower of two permissions: the one that the client's secret or login gives, and the one that the node's
// authorization allows. Unless the authorization says otherwise, only the opening user may close a session that has
// one. PERMISSION_INTERNAL needs the session's full secret, and an authorization that allows it explicitly.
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

// handlerPermission returns the permission that handlers see. A listener can only query. If it has logged in, its queries have
// its user's whole permission, as they would after the user's first call.
func (att *attachment) handlerPermission() wire.Permission {
	login := att.grant.GetLogin()
	if !att.listens || login == nil {
		return att.permission
	}
	return min(cmp.Or(att.grant.GetAllowed(), wire.Permission_PERMISSION_CLOSE), login.GetPermission())
}

// matchesGrant reports whether a grant is valid for an attached client instance: it must name that client's user, this
// session and the session's current secret, and must not be revoked by a handler. A client could otherwise follow a
// move with a grant for an earlier secret, or for an earlier session with the same id.
func (a *activation) matchesGrant(client string, g *wire.Grant) bool {
	return g.GetIdentity() == a.clientIdentity(client) && g.Life().IsSameSession(a.life) && g.GetSecretVersion() == a.secretVersion &&
		a.admitsLogin(g)
}

// withoutClaims returns a grant as it goes into the client's pass.
func withoutClaims(g *wire.Grant) *wire.Grant {
	if len(g.GetClaims()) > 0 {
		g = proto.CloneOf(g)
		g.Claims = nil
	}
	return g
}

// isInternal reports whether the request's caller may call internal methods.
func (r *request) isInternal() bool { return r.permission == wire.Permission_PERMISSION_INTERNAL }

// grant returns the authorization of the client that has sent the request, or nil.
func (r *request) grant() *wire.Grant {
	switch {
	case r.external != nil:
		return r.external.caller.GetGrant()
	case r.att != nil:
		return r.att.grant
	}
	return nil
}
