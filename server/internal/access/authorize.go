package access

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"log/slog"
	"math"
	"runtime/debug"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/pki"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/server/auth"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
	"github.com/baton-cluster/baton/worker/ingress"
)

const (
	// AuthorizeTime bounds a call of Config.Authorize.
	AuthorizeTime = 5 * time.Second
	// moveAuthorizeTime bounds Config.Authorize for a client whose session is
	// moving. It is short because the move waits for the client.
	moveAuthorizeTime = 250 * time.Millisecond
)

// AuthRequest describes a client that presents credentials.
type AuthRequest struct {
	auth.Request

	// IdentityTag is the wire.IdentityTag that the client has got at its first admission, or empty. Config.Authorize does
	// not see it.
	IdentityTag string

	isForMove bool // renewForMove confirms the node's state itself
}

// ValidIdentity reports whether a client may have this name.
func ValidIdentity(name string) bool {
	return len(name) <= wire.IdentityBytesMax && utf8.ValidString(name)
}

func identityOf(g *wire.Grant) *handlers.Identity {
	return &handlers.Identity{
		Name:       g.GetIdentity(),
		Permission: baton.Permission(g.GetAllowed()),
		IssuedAt:   timeOf(g.GetIssuedUs()),
		Expires:    timeOf(g.GetExpiresUs()),
	}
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
	if t.Unix() >= math.MaxInt64/1_000_000 { // some issuers write "never" as a huge number
		return math.MaxInt64
	}
	return t.UnixMicro()
}

// AuthorizerConfig holds the dependencies of an Authorizer. All fields are required.
type AuthorizerConfig struct {
	// Authorize is the application's authorization.
	Authorize func(context.Context, auth.Request) (handlers.Identity, error)
	// RedeemOpenToken checks credentials that are an open token.
	RedeemOpenToken func(token []byte, session string, resume bool) (ingress.Admission, error)
	// ConfirmState fails if the node must not judge credentials by its own replicated state.
	ConfirmState func(context.Context) error
	Identity     *pki.Identity // the node's; it verifies passes
	View         func(func(*state.Reader))
	Wall         func() time.Time
	Log          *slog.Logger
}

// Authorizer checks the credentials in the first frame of a client's stream,
// and produces a grant: the client's identity, permission and expiry.
type Authorizer struct{ cfg AuthorizerConfig }

// NewAuthorizer returns an Authorizer.
func NewAuthorizer(cfg AuthorizerConfig) *Authorizer { return &Authorizer{cfg} }

// Admit authorizes the client whose stream begins with first. If ok is false, it has ended the stream.
func (a *Authorizer) Admit(st *rpcnet.Stream, first *wire.ClientFrame) (who ingress.Admission, ok bool) {
	var err error
	a.cfg.View(func(s *state.Reader) { err = s.Cells().CheckServing() })
	r := AuthRequest{Request: auth.Request{Remote: st.Remote(), Transport: st.ALPN()}}
	switch open, attach := first.GetOpen(), first.GetAttach(); {
	case err != nil:
	case st.Relayed(): // the node that the client is connected to has authorized it
		st.SetGrant(attach.GetGrant())
		return ingress.Admission{Grant: attach.GetGrant()}, true
	case open != nil:
		r.Credentials, r.Session, r.Permission = open.GetCredentials(), open.GetSession(), baton.PermitClose
		r.Shared, r.GeneratedID = open.GetShared(), r.Session == wire.GeneratedID(open.GetNonce())
		r.IdentityTag = open.GetIdentityTag()
		r.TTL = time.Duration(min(open.GetTtlUs(), wire.TTLNeverUS)) * time.Microsecond
		open.Credentials = nil // the frame stays in memory as long as the stream
		who, err = a.CheckCredentials(st.Context(), r)
	case attach != nil:
		r.Credentials, r.Session, r.Resume, r.NoSecret = attach.GetCredentials(), attach.GetSession(), true, attach.GetLogin()
		r.IdentityTag = attach.GetIdentityTag()
		who, err = a.admitAttach(st.Context(), r, attach)
		attach.Credentials, attach.Pass = nil, nil
	default:
		err = wire.Errorf(wire.Code_BAD_REQUEST, "a session's stream begins with open or attach")
	}
	if err != nil {
		e := wire.AsError(err)
		st.Bye(e.Code, e.Message)
		return who, false
	}
	st.SetGrant(who.Grant)
	if !r.Resume || who.Grant.GetIdentity() != "" { // an anonymous resume proves nothing yet: by default anyone may try a secret
		return who, st.MarkAuthenticated()
	}
	return who, true
}

func (a *Authorizer) admitAttach(ctx context.Context, r AuthRequest, f *wire.AttachReq) (who ingress.Admission, err error) {
	r.Permission = baton.Permission(f.RequestedPermission())
	var pass *wire.Grant
	if !f.GetFresh() {
		pass = a.cfg.Identity.ReadPass(f.GetPass(), f.GetSession(), f.GetInstance())
	}
	switch {
	case len(f.GetToken()) > 0:
		who.Grant = a.renewForMove(ctx, r, pass)
	case pass == nil:
		who, err = a.CheckCredentials(ctx, r)
		pass = who.Grant
	case f.GetStandby():
		who.Grant = pass // a standby is authorized when it becomes attached
	default:
		who.Grant, err = a.renew(ctx, r, pass)
	}
	if f.GetStandby() && err == nil {
		pass = proto.CloneOf(pass) // the worker changes who.Grant
		who.Renew = func() (*wire.Grant, error) { return a.renewWithAnswer(ctx, r, pass) }
	}
	return who, err
}

// renew authorizes a reconnecting client again, given the grant of its last
// attachment. An open token is not checked again: it was the back end's
// decision, and only a revocation invalidates it.
func (a *Authorizer) renew(ctx context.Context, r AuthRequest, last *wire.Grant) (*wire.Grant, error) {
	g := proto.CloneOf(last)
	if !last.GetByToken() {
		r.Previous = identityOf(last)
		who, err := a.CheckCredentials(ctx, r)
		if err != nil {
			return nil, err
		}
		if g = who.Grant; g.GetIdentity() != last.GetIdentity() { // the client has sent no IdentityTag
			return nil, wire.Errorf(
				wire.Code_NOT_AUTHORISED,
				"the credentials are of another user than before: resume the session as a new client",
			)
		}
	}
	g.Requested, g.Address = wire.Permission(r.Permission), admission.Address(r.Remote)
	g.FirstEpoch = last.GetFirstEpoch()
	g.SecretVersion = last.GetSecretVersion()
	g.LockOut = last.GetLockOut()
	if bytes.Equal(g.GetClaimsHash(), last.GetClaimsHash()) { // otherwise the session's type decides again (U6)
		g.Login = last.GetLogin()
	}
	return g, nil
}

var errOtherClaims = wire.Errorf(wire.Code_RETRY, "the credentials have other claims than before: attach again")

// renewWithAnswer is renew for a move and for a standby, where the session's type is not asked again.
func (a *Authorizer) renewWithAnswer(ctx context.Context, r AuthRequest, last *wire.Grant) (*wire.Grant, error) {
	g, err := a.renew(ctx, r, last)
	if err != nil {
		return nil, err
	}
	if r.NoSecret && !bytes.Equal(g.GetClaimsHash(), last.GetClaimsHash()) {
		return nil, errOtherClaims
	}
	return g, nil
}

// renewForMove returns the grant of a client whose session is moving here, or
// nil if last is nil. The authorization never stops the move: a refused client
// gets an expired grant, and receives the error when it attaches again. If the
// authorization is unavailable, the client keeps its last grant, and must attach
// again if that lacks its claims. A node that cannot confirm its state grants
// nothing new, but a refusal still counts there.
func (a *Authorizer) renewForMove(ctx context.Context, r AuthRequest, last *wire.Grant) *wire.Grant {
	if last == nil {
		return nil
	}
	confirming, stop := context.WithTimeout(ctx, moveAuthorizeTime)
	isConfirmed := last.GetByToken() || a.cfg.ConfirmState(confirming) == nil
	stop()
	ctx, cancel := context.WithTimeout(ctx, moveAuthorizeTime)
	defer cancel()
	r.isForMove = true
	r.Permission = baton.Permission(last.GetRequested())
	r.NoSecret = last.GetLogin() != nil // whatever the client says: without its answer, no expulsion would reach a login
	g, err := a.renewWithAnswer(ctx, r, last)
	switch {
	case err == nil && g.GetAllowed() != wire.Permission_PERMISSION_LISTEN:
		if isConfirmed {
			return g
		}
	case err == errOtherClaims, !wire.CodeOf(err).Retryable():
		last.ExpiresUs = 1
	}
	return last
}

// CheckCredentials verifies a client's credentials. All errors are *wire.Error.
func (a *Authorizer) CheckCredentials(ctx context.Context, r AuthRequest) (who ingress.Admission, err error) {
	if !r.isForMove {
		if err := a.cfg.ConfirmState(ctx); err != nil {
			return who, wire.AsError(err)
		}
	}
	lockOut := a.cfg.Identity.Succession().Tag()
	if pki.IsOpenToken(r.Credentials) {
		who, err = a.cfg.RedeemOpenToken(r.Credentials, r.Session, r.Resume)
	} else {
		who.Grant, err = a.callAuthorize(ctx, r)
	}
	if err != nil {
		return who, err
	}
	if r.IdentityTag != "" && r.IdentityTag != wire.IdentityTag(who.Grant.GetIdentity()) {
		return ingress.Admission{}, errOtherIdentity
	}
	who.Grant.Address, who.Grant.LockOut = admission.Address(r.Remote), lockOut
	return who, nil
}

var errOtherIdentity = wire.Errorf(wire.Code_LOGGED_OUT, "the credentials name another user than before: log in anew")

var errAuthorizeFailed = wire.Errorf(wire.Code_NOT_AUTHORISED, "the authorization failed; the node's log has the reason")

// callAuthorize calls Config.Authorize. A panic only refuses the client,
// because clients control the input.
func (a *Authorizer) callAuthorize(ctx context.Context, r AuthRequest) (_ *wire.Grant, err error) {
	ctx, cancel := context.WithTimeout(ctx, AuthorizeTime)
	defer cancel()
	defer func() {
		if p := recover(); p != nil {
			a.cfg.Log.Error(
				"Config.Authorize panicked: the client was refused",
				"panic", p,
				"session", r.Session,
				"stack", string(debug.Stack()),
			)
			err = errAuthorizeFailed
		}
	}()
	r.Now = a.cfg.Wall()
	id, err := a.cfg.Authorize(ctx, r.Request)
	typed, isTyped := errors.AsType[*wire.Error](err)
	switch {
	case isTyped && (typed.Code.Retryable() || typed.Code.RefusesCredentials() || typed.Code.EndsSession()):
		return nil, typed
	case err != nil && ctx.Err() != nil:
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "the authorization took too long: retry")
	case err != nil:
		return nil, wire.Errorf(wire.Code_NOT_AUTHORISED, "%v", err)
	case !ValidIdentity(id.Name) || id.Permission > baton.PermitInternal:
		a.cfg.Log.Error(
			"Config.Authorize returned an invalid name or permission: the client was refused",
			"session", r.Session,
			"max_bytes", wire.IdentityBytesMax,
		)
		return nil, errAuthorizeFailed
	case len(id.Claims) > 0 && !validClaims(id.Claims):
		a.cfg.Log.Error(
			"Config.Authorize returned claims that are too large, or no JSON object: the client was refused",
			"session", r.Session,
			"max_bytes", wire.CredentialsBytesMax,
		)
		return nil, errAuthorizeFailed
	case !id.Expires.IsZero() && !id.Expires.After(a.cfg.Wall()):
		return nil, wire.Errorf(wire.Code_TOKEN_EXPIRED, "the credentials have expired: log in again")
	}
	g := &wire.Grant{
		Identity:  id.Name,
		Allowed:   wire.Permission(id.Permission),
		IssuedUs:  unixMicro(id.IssuedAt),
		ExpiresUs: unixMicro(id.Expires),
	}
	if len(id.Claims) > 0 {
		hash := sha256.Sum256(id.Claims)
		g.Claims = id.Claims
		g.ClaimsHash = hash[:]
	}
	return g, nil
}

func validClaims(text []byte) bool {
	return len(text) <= wire.CredentialsBytesMax && wire.IsJSON(text) && bytes.TrimSpace(text)[0] == '{'
}
