package handlers

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// SessionType decides how the sessions with a prefix begin, how long they live, and what users may do in them; see
// [Mux.HandleType]. A user deletes such a session only through a handler that calls [Tx.Destroy].
//
// Authorize and AuthorizeOpen run on any node of the session's cell, concurrently with its handlers, and without
// middleware. They must return within two seconds. A [baton.AppError] refuses the user with that error. After any other
// error the client tries again; it gets HANDLER_ERROR without the error's text.
type SessionType struct {
	// TTL is how long a session lives after its last use: a second to 90 days, or [baton.TTLNever]. It is required, and
	// replaces the TTL that the session's opener asks for. An existing session gets a longer TTL when it is next used, and a
	// shorter one only by [Tx.ShortenTTL].
	TTL time.Duration
	// Methods names the methods and streams that belong to this type. Other sessions refuse them with
	// [baton.CodeUnknownMethod], unless their types name them too. A method that no type names belongs to all sessions.
	Methods []string
	// OnCreate runs once for each new session, whoever opens it, before Authorize and all other handlers. [Tx.Identity] is
	// the opener. A [baton.AppError] refuses the session: the requests that wait get that error, and the session is
	// destroyed. After any other error, requests fail with [baton.ErrUpgradeFailed], and it runs again after a pause. It
	// never runs for a session that was opened before the type had it. It may be nil.
	OnCreate func(tx *Tx) error
	// Authorize returns the permission of a user without a secret, up to [baton.PermitClose], or 0 to refuse the user. v has
	// all acknowledged writes. A node uses a permission again for up to five seconds, for the same claims. For a connected
	// client, Authorize runs again after a deploy, after a change of what it has read, and for credentials with other claims.
	// [Tx.Expel] and a revocation end the access at once. If Authorize is nil, only a secret gives access. Clients use
	// [baton.Client.Join].
	Authorize func(v *View, r AccessRequest) (baton.Permission, error)
	// AuthorizeOpen reports whether a user may open a session that does not exist. The session is then opened, shared and
	// with the user's identity, and Authorize runs. If AuthorizeOpen is nil, no user opens a session by Join or Create.
	AuthorizeOpen func(ctx context.Context, r AccessRequest) (bool, error)
}

// prefixType is the type of the ids with a prefix.
type prefixType struct {
	prefix string
	SessionType
}

// HandleType declares the type of the sessions whose ids begin with prefix, such as "doc:". The longest prefix decides,
// and an app's TTL and onCreate do not apply to such a session. A session without a type has the TTL that its opener has
// chosen. HandleType panics if the TTL is invalid, or if t has AuthorizeOpen without Authorize.
func (m *Mux) HandleType(prefix string, t SessionType) {
	mustBeNew(fmt.Sprintf("HandleType(%q)", prefix), slices.ContainsFunc(m.types, func(p prefixType) bool { return p.prefix == prefix }))
	if !wire.IsValidTTL(uint64(t.TTL.Microseconds())) {
		panic("baton: HandleType needs a TTL of a second to 90 days, or baton.TTLNever")
	}
	if t.AuthorizeOpen != nil && t.Authorize == nil {
		panic("baton: AuthorizeOpen needs Authorize, which admits the user to the new session")
	}
	for _, name := range t.Methods {
		m.typedMethods[name] = true
	}
	m.types = append(m.types, prefixType{prefix, t})
	slices.SortFunc(m.types, func(a, b prefixType) int { return cmp.Compare(len(b.prefix), len(a.prefix)) })
}

// typeOf returns the zero value if a session has no type.
func (m *Mux) typeOf(session string) SessionType {
	for _, t := range m.types {
		if strings.HasPrefix(session, t.prefix) {
			return t.SessionType
		}
	}
	return SessionType{}
}

// checkType fails if a method belongs only to other types than a session's.
func (m *Mux) checkType(session, method string) error {
	if m.typedMethods[method] && !slices.Contains(m.typeOf(session).Methods, method) {
		return wire.Errorf(wire.Code_UNKNOWN_METHOD, "the method %q belongs to another type of session", method)
	}
	return nil
}

func (a application) TypeOf(session string) handler.SessionType {
	t := a.typeOf(session)
	return handler.SessionType{IsKnown: t.TTL != 0, TTL: t.TTL, OnCreate: t.OnCreate != nil, AuthorizesOpen: t.AuthorizeOpen != nil}
}

// ShortenTTL gives the session the TTL of its [SessionType], even if its own is longer. Only the upgrade hook of
// [Mux.SetStateVersion] may call it. Elsewhere, and in a session without a type, it fails with BAD_REQUEST.
func (tx *Tx) ShortenTTL() error { return tx.tx.ShortenTTL() }
