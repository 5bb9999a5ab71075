package server

import (
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/node/admission"
	"github.com/baton-cluster/baton/internal/node/keyring"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store"
)

const (
	// authorizeTime bounds a call of Config.Authorize.
	authorizeTime = 5 * time.Second
	// moveAuthorizeTime bounds Config.Authorize for a client whose session is
	// moving. It is short because the move waits for the client.
	moveAuthorizeTime = 250 * time.Millisecond
)

// AuthRequest describes a client that wants to open a session or to attach to one; see
// Config.Authorize.
type AuthRequest struct {
	// Credentials are the bytes from baton.ClientConfig.Credentials, up to 8 KiB.
	Credentials []byte
	// Remote is the client's address, also behind one of [Web].TrustedProxies, and Transport its protocol: baton/1 (QUIC),
	// websocket or http.
	Remote, Transport string
	// Session is the session's id.
	Session string
	// Resume is false if the client opens the session. Otherwise it claims to have a secret of
	// the session, which is checked later.
	Resume bool
	// Login is set, together with Resume, if the client has no secret. The session's type then decides what the
	// identity may do; see [Mux.HandleLogins]. Session is empty if the user lists their own sessions.
	Login bool
	// Permission is the permission that the client requests: PermitListen for a
	// listener, PermitClose for a client that opens the session or logs in, and otherwise
	// the permission of its secret.
	Permission baton.Permission
	// Previous is the result of the client's last authorization. It is set if the
	// client reconnects automatically after a move, a crash or a lost connection.
	// The client sends the same credentials again; if they are refused, it
	// fetches new credentials once.
	Previous *Identity
	// TTL and Shared are the options of a session to be opened. A TTL of 0 is the default, and
	// [baton.TTLNever] is the longest.
	TTL    time.Duration
	Shared bool
	// GeneratedID reports that the client library chose the id of a session to be
	// opened. Such an id cannot collide with an id that another user or the back
	// end relies on.
	GeneratedID bool
	// Now is the current time according to most nodes' clocks. Use it to check
	// expiry.
	Now time.Time
}

// Identity describes an authorized client. Config.Authorize returns it, and
// handlers get its Name: see [Tx.Identity].
type Identity struct {
	// Name is, for example, a user's id: up to 256 bytes of UTF-8. Empty: the client is anonymous.
	// A session that was opened with a name, and is not shared, can be resumed only with that name.
	Name string
	// Permission is the client's highest permission. The default, 0, is the
	// permission of its secret, except that a session opened with a name can be
	// closed only with that name.
	Permission baton.Permission
	// IssuedAt is when the credentials were issued, for example at a login. After
	// a revocation ([Access.Disconnect]) only credentials issued later are
	// accepted. If IssuedAt is zero, a revoked user is refused until the
	// revocation is lifted.
	IssuedAt time.Time
	// Expires is when the client must present credentials again. Zero: never. The node ends the
	// client's connection then, and the client attaches again without losing a call.
	Expires time.Time
}

// Identity returns the identity of the client that opened a session, for hooks
// like [Mux.OnResume] and [Mux.OnEnd], which run without a client.
func (n *Node) Identity(session string) Identity { return Identity{Name: n.worker.Identity(session)} }

func validIdentity(name string) bool {
	return len(name) <= wire.IdentityBytesMax && utf8.ValidString(name)
}

func identityOf(g *wire.Grant) *Identity {
	return &Identity{Name: g.GetIdentity(), Permission: baton.Permission(g.GetAllowed()), IssuedAt: timeOf(g.GetIssuedUs()), Expires: timeOf(g.GetExpiresUs())}
}

// timeOf converts Unix microseconds to a time, and 0 to the zero time.
// unixMicro is its inverse.
func timeOf(us int64) time.Time {
	if us == 0 {
		return time.Time{}
	}
	return time.UnixMicro(us).UTC()
}

func unixMicro(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMicro()
}

// Anyone is a Config.Authorize that lets every client open sessions.
func Anyone(context.Context, AuthRequest) (Identity, error) { return Identity{}, nil }

// noAuthorize is the default Config.Authorize: clients may resume sessions, but
// not open them.
func noAuthorize(_ context.Context, r AuthRequest) (Identity, error) {
	if r.Resume {
		return Identity{}, nil
	}
	return Identity{}, wire.Errorf(wire.Code_NOT_AUTHORISED, "an open token is needed to open a session here: the back end gets one for you with `baton open-token` or the admin API")
}

// authorizer checks the credentials in the first frame of a client's stream,
// and produces a grant: the client's identity, permission and expiry.
type authorizer struct {
	authorize func(context.Context, AuthRequest) (Identity, error)
	identity  *pki.Identity
	keys      *keyring.Keyring
	view      func(func(*store.Reader))
	stale     *staleness
	gate      *admission.Gate
	wall      func() time.Time
	log       *slog.Logger
}

// admit authorizes the client whose stream begins with first. If ok is false, it has ended the stream.
func (a *authorizer) admit(st *rpcnet.Stream, first *wire.ClientFrame) (who worker.Admission, ok bool) {
	var err error
	a.view(func(s *store.Reader) { err = s.Cells().CheckServing() })
	r := AuthRequest{Remote: st.Remote(), Transport: st.ALPN()}
	switch open, attach := first.GetOpen(), first.GetAttach(); {
	case err != nil:
	case st.Relayed(): // the node that the client is connected to has authorized it
		st.SetIdentity(attach.GetGrant().GetIdentity())
		return worker.Admission{Grant: attach.GetGrant()}, true
	case open != nil:
		r.Credentials, r.Session, r.Permission = open.GetCredentials(), open.GetSession(), baton.PermitClose
		r.Shared, r.GeneratedID = open.GetShared(), r.Session == wire.GeneratedID(open.GetNonce())
		r.TTL = time.Duration(min(open.GetTtlUs(), wire.TTLNeverUS)) * time.Microsecond
		open.Credentials = nil // the frame stays in memory as long as the stream
		who, err = a.admitNew(st.Context(), r)
	case attach != nil:
		r.Credentials, r.Session, r.Resume, r.Login = attach.GetCredentials(), attach.GetSession(), true, attach.GetLogin()
		who, err = a.admitAttach(st.Context(), r, attach)
		attach.Credentials, attach.Pass = nil, nil
	default: // a byte stream is authorized by its attachment's token
		return who, true
	}
	if err != nil {
		e := wire.AsError(err)
		st.Bye(e.Code, e.Message)
		return who, false
	}
	st.SetIdentity(who.Grant.GetIdentity())
	if !r.Resume || who.Grant.GetIdentity() != "" { // an anonymous resume proves nothing yet: by default anyone may try a secret
		st.MarkAuthenticated()
	}
	return who, true
}

func (a *authorizer) admitAttach(ctx context.Context, r AuthRequest, f *wire.AttachReq) (who worker.Admission, err error) {
	r.Permission = baton.Permission(f.RequestedPermission())
	var pass *wire.Grant
	if !f.GetFresh() {
		pass = a.identity.ReadPass(f.GetPass(), f.GetSession(), f.GetInstance())
	}
	switch {
	case len(f.GetToken()) > 0:
		who.Grant = a.renewForMove(ctx, r, pass)
	case pass == nil:
		who, err = a.admitNew(ctx, r)
		pass = who.Grant
	case f.GetStandby():
		who.Grant = pass // a standby is authorized when it becomes attached
	default:
		who.Grant, err = a.renew(ctx, r, pass)
	}
	if f.GetStandby() && err == nil {
		pass = proto.CloneOf(pass) // the worker changes who.Grant
		who.Renew = func() (*wire.Grant, error) { return a.renew(ctx, r, pass) }
	}
	return who, err
}

// admitNew authorizes a client that has no pass (the signed grant of an earlier
// attachment), and enforces the rate quotas of its address and its identity.
func (a *authorizer) admitNew(ctx context.Context, r AuthRequest) (who worker.Admission, err error) {
	if err := a.gate.CountOpen(wire.CallerKey{Kind: wire.CallerAddress, Name: string(admission.Address(r.Remote))}); err != nil {
		return who, err
	}
	if who, err = a.checkCredentials(ctx, r); err == nil && who.Grant.GetIdentity() != "" {
		err = a.gate.CountOpen(who.Grant.Key())
	}
	return who, err
}

// renew authorizes a reconnecting client again, given the grant of its last
// attachment. An open token is not checked again: it was the back end's
// decision, and only a revocation invalidates it.
func (a *authorizer) renew(ctx context.Context, r AuthRequest, last *wire.Grant) (*wire.Grant, error) {
	g := proto.CloneOf(last)
	if !last.GetByToken() {
		r.Previous = identityOf(last)
		who, err := a.checkCredentials(ctx, r)
		if err != nil {
			return nil, err
		}
		if g = who.Grant; g.GetIdentity() != last.GetIdentity() {
			return nil, wire.Errorf(wire.Code_NOT_AUTHORISED, "the credentials are of another user than before: resume the session as a new client")
		}
	}
	g.Requested, g.Address = wire.Permission(r.Permission), admission.Address(r.Remote)
	g.FirstEpoch, g.SecretVersion, g.Login = last.GetFirstEpoch(), last.GetSecretVersion(), last.GetLogin()
	g.LockOut = last.GetLockOut()
	return g, nil
}

// renewForMove returns the grant of a client whose session is moving here, or
// nil if last is nil. The authorization never stops the move: a refused client
// gets an expired grant, and receives the error when it attaches again. If the
// authorization is unavailable, the client keeps its last grant.
func (a *authorizer) renewForMove(ctx context.Context, r AuthRequest, last *wire.Grant) *wire.Grant {
	if last == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, moveAuthorizeTime)
	defer cancel()
	r.Permission = baton.Permission(last.GetRequested())
	g, err := a.renew(ctx, r, last)
	switch {
	case err == nil && g.GetAllowed() != wire.Permission_PERMISSION_LISTEN:
		return g
	case !wire.CodeOf(err).Retryable():
		last.ExpiresUs = 1
	}
	return last
}

// checkCredentials verifies a client's credentials. All errors are *wire.Error.
func (a *authorizer) checkCredentials(ctx context.Context, r AuthRequest) (who worker.Admission, err error) {
	if err := a.stale.confirm(ctx); err != nil {
		return who, wire.AsError(err)
	}
	lockOut := a.identity.Succession().Tag()
	if pki.IsOpenToken(r.Credentials) {
		who, err = a.keys.RedeemOpenToken(r.Credentials, r.Session, r.Resume)
	} else {
		who.Grant, err = a.callAuthorize(ctx, r)
	}
	if err == nil {
		who.Grant.Address, who.Grant.LockOut = admission.Address(r.Remote), lockOut
	}
	return who, err
}

var errAuthorizeFailed = wire.Errorf(wire.Code_NOT_AUTHORISED, "the authorization failed; the node's log has the reason")

// callAuthorize calls Config.Authorize. A panic only refuses the client,
// because clients control the input.
func (a *authorizer) callAuthorize(ctx context.Context, r AuthRequest) (_ *wire.Grant, err error) {
	ctx, cancel := context.WithTimeout(ctx, authorizeTime)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			a.log.Error("Config.Authorize panicked: the client was refused", "panic", p, "session", r.Session, "stack", string(debug.Stack()))
			err = errAuthorizeFailed
		}
	}()
	r.Now = a.wall()
	id, err := a.authorize(ctx, r)
	typed, isTyped := errors.AsType[*wire.Error](err)
	switch {
	case isTyped && (typed.Code.Retryable() || typed.Code.RefusesCredentials() || typed.Code.EndsSession()):
		return nil, typed
	case err != nil && ctx.Err() != nil:
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the authorization took too long: retry")
	case err != nil:
		return nil, wire.Errorf(wire.Code_NOT_AUTHORISED, "%v", err)
	case !validIdentity(id.Name) || id.Permission > baton.PermitInternal:
		a.log.Error("Config.Authorize returned an invalid name or permission: the client was refused", "session", r.Session, "max_bytes", wire.IdentityBytesMax)
		return nil, errAuthorizeFailed
	case !id.Expires.IsZero() && !id.Expires.After(a.wall()):
		return nil, wire.Errorf(wire.Code_TOKEN_EXPIRED, "the credentials have expired: log in again")
	}
	return &wire.Grant{Identity: id.Name, Allowed: wire.Permission(id.Permission), IssuedUs: unixMicro(id.IssuedAt), ExpiresUs: unixMicro(id.Expires)}, nil
}
