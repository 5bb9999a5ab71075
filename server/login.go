package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/leader/cells"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// Login is a user who wants to use a session without its secret; see [Mux.HandleLogins].
type Login struct {
	// Session is the session's id.
	Session string
	// User is the Name that Config.Authorize has returned. It is never empty.
	User string
	// Claims is the JSON object in Identity.Claims, such as the claims of a JSON Web Token. It is {} if there are none.
	Claims json.RawMessage
	// Opener is the identity with which the session was opened. It is empty if there is none, or no session.
	Opener string
	// StateVersion is the version of the session's state. It may be below that of this node, because a login runs no upgrade.
	StateVersion uint32
}

// Logins holds the hooks that decide what a login gives. They run on any node of the session's cell, concurrently with
// its handlers, and without middleware. They must return within two seconds. A [baton.AppError] refuses the user with
// that error. After any other error the client tries again; it gets HANDLER_ERROR without the error's text.
type Logins struct {
	// Authorize returns the user's permission, up to [baton.PermitClose], or 0 to refuse the user. v has all acknowledged
	// writes. A node uses a permission again for up to five seconds, for the same claims. A client that was admitted stays
	// admitted, also through moves and crashes, until [Tx.Expel], a revocation, or credentials with other claims.
	Authorize func(v *View, l Login) (baton.Permission, error)
	// AuthorizeOpen runs if the session does not exist, and the client asks to open it. It returns the session's TTL, a
	// second to 90 days or [baton.TTLNever], or 0 to refuse. The session is then opened, shared and with the user's
	// identity, and Authorize runs. If AuthorizeOpen is nil, no login opens a session.
	AuthorizeOpen func(ctx context.Context, l Login) (ttl time.Duration, err error)
}

// prefixLogins holds the hooks for the ids with a prefix.
type prefixLogins struct {
	prefix string
	Logins
}

// HandleLogins lets users without a secret into the sessions whose ids begin with prefix, such as "doc:". The longest
// prefix decides, also for the sessions of an app. In all other sessions a login gives nothing. Clients use
// [baton.Client.Join]. HandleLogins panics if hooks.Authorize is nil.
func (m *Mux) HandleLogins(prefix string, hooks Logins) {
	mustBeNew(
		fmt.Sprintf("HandleLogins(%q)", prefix),
		slices.ContainsFunc(m.logins, func(l prefixLogins) bool { return l.prefix == prefix }),
	)
	if hooks.Authorize == nil {
		panic("baton: HandleLogins needs Authorize")
	}
	m.logins = append(m.logins, prefixLogins{prefix, hooks})
	slices.SortFunc(m.logins, func(a, b prefixLogins) int { return cmp.Compare(len(b.prefix), len(a.prefix)) })
}

// loginsOf returns the zero value if a session has no hooks.
func (m *Mux) loginsOf(session string) Logins {
	for _, l := range m.logins {
		if strings.HasPrefix(session, l.prefix) {
			return l.Logins
		}
	}
	return Logins{}
}

// Expel puts a user out who has come by a login. When this handler's changes commit, the user's streams end, and get no push
// of this handler. The user's next request asks [Logins].Authorize again, so change the state from which that decides in
// the same handler. The session's [Listing] loses the user's tag. Tickets and secrets stay valid. Expel fails with
// BAD_REQUEST for an empty identity, and with TOO_MANY beyond 1,024 users.
func (tx *Tx) Expel(identity string) error { return tx.tx.Expel(identity) }

func (a application) Authorize(v *handler.View, s handler.SessionInfo) (wire.Permission, error) {
	hook := a.loginsOf(v.Session()).Authorize
	if hook == nil {
		return 0, handler.ErrNoAuthorizer
	}
	p, err := hook(
		&View{v},
		Login{
			Session:      v.Session(),
			User:         v.Fence().Identity,
			Claims:       claimsOrEmpty(s.Claims),
			Opener:       s.Opener,
			StateVersion: s.StateVersion,
		},
	)
	return wire.Permission(p), err
}

func (a application) AuthorizeOpen(v *handler.View, claims []byte) (time.Duration, error) {
	switch hooks := a.loginsOf(v.Session()); {
	case hooks.Authorize == nil:
		return 0, handler.ErrNoAuthorizer
	case hooks.AuthorizeOpen == nil:
		return 0, nil
	default:
		return hooks.AuthorizeOpen(v.Context(), Login{Session: v.Session(), User: v.Fence().Identity, Claims: claimsOrEmpty(claims)})
	}
}

func claimsOrEmpty(claims []byte) json.RawMessage {
	if len(claims) == 0 {
		return json.RawMessage("{}")
	}
	return slices.Clone(claims)
}

// callLogin passes a login to a node of the session's cell.
var callLogin = peer.Method[*wire.LoginReq, *wire.LoginResp]{Name: "cell.login", ServedBy: peer.NodeOfCell, Lane: peer.SessionLane}

// callLoginAtApp passes a login to a node of the same cell that has the session's app.
var callLoginAtApp = peer.Method[*wire.LoginReq, *wire.LoginResp]{
	Name:     "session.login",
	ServedBy: peer.NodeOfOwnCell,
	Lane:     peer.SessionLane,
}

// loginCalls implements login.Peers.
type loginCalls struct {
	peers *peer.Peers
	cells *cells.Client
}

func (c loginCalls) AskCell(ctx context.Context, cell uint32, req *wire.LoginReq) (*wire.LoginResp, error) {
	return cells.Try(ctx, c.cells, cell, callLogin, 0, req)
}

func (c loginCalls) AskWorker(ctx context.Context, w *wire.WorkerRow, req *wire.LoginReq) (*wire.LoginResp, error) {
	resp, err := callLoginAtApp.CallWorker(ctx, c.peers, w, req)
	switch wire.CodeOf(err) {
	case wire.Code_OK, wire.Code_NO_APP, wire.Code_PERMISSION_DENIED, wire.Code_APPLICATION_ERROR, wire.Code_HANDLER_ERROR:
		return resp, err
	}
	return nil, wire.Errorf(wire.Code_RETRY, "node %s, which has the session's app, cannot answer: retry (%v)", w.GetName(), err)
}
