// Package login admits users who have no secret of a session: it asks the session's type, and opens the session if the
// type allows that. DESIGN.md has the rules.
package login

import (
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Hooks runs the application's authorization on the local replica. Its errors are those of handler.Authorizer, with
// the codes NO_APP, RETRY, APPLICATION_ERROR, UPGRADE_FAILED or HANDLER_ERROR.
type Hooks interface {
	Authorize(ctx context.Context, session string, user User) (Answer, error)
	// AuthorizeOpen returns the TTL with which a user may open a session, or 0.
	AuthorizeOpen(ctx context.Context, session string, user User) (time.Duration, error)
}

// User is what verified credentials say.
type User struct {
	Name   string
	Claims string // a JSON object, or empty
}

// Answer is the result of Hooks.Authorize, with the state that it has read.
type Answer struct {
	Login      *wire.Login
	FirstEpoch uint64
	Change     uint64 // the session's change position
}

// Router is the subset of locate.Router that a Service uses.
type Router interface {
	OwnCell() uint32
	Follow(session string, try func(cell uint32) (next uint32, elsewhere bool, err error)) error
	CatchUp(context.Context) error
	CatchUpPassively(context.Context) error
}

// Peers pass a request to Service.Serve at another node.
type Peers interface {
	AskCell(ctx context.Context, cell uint32, req *wire.LoginReq) (*wire.LoginResp, error)
	AskWorker(ctx context.Context, w *wire.WorkerRow, req *wire.LoginReq) (*wire.LoginResp, error)
}

// Config of a Service. All fields are required, but Peers only if there are cells or apps.
type Config struct {
	Self   string // the node's id
	View   func(func(*store.Reader))
	Router Router
	Hooks  Hooks
	Peers  Peers
	// Open opens a session, and succeeds if there is one with the id.
	Open  func(context.Context, *wire.OpenSession) error
	Clock env.Clock
}

// Service admits the logins of one node's clients, and answers for the sessions of its cell. It is safe for concurrent use.
type Service struct {
	cfg     Config
	turns   turns
	answers answers
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg: cfg} }

// Request is a user's request for access to a session.
type Request struct {
	Session string
	// Grant has the user, and the first epoch of the session that the client has known, if any.
	Grant *wire.Grant
	Needs wire.Permission
	// Opener is set if the client wants a missing session to be opened. All requests with the same value open at most one
	// session, also if a copy arrives after that session has ended (S10).
	Opener []byte
}

// Admit returns the location of a session in which the user has the needed permission, and sets Login and FirstEpoch
// of the grant in place of its claims. It wakes no session, and a refusal costs no log entry. It does not check revocations.
//
// Errors: NOT_AUTHORISED without an identity; PERMISSION_DENIED; those of a missing session, of an Open, and of Hooks.
func (s *Service) Admit(ctx context.Context, r Request) (*wire.Location, error) {
	g := r.Grant
	if g.GetIdentity() == "" {
		return nil, wire.Errorf(
			wire.Code_NOT_AUTHORISED,
			"without a ticket, a client needs credentials that name its user: log in, and check the nodes' --auth",
		)
	}
	if len(g.GetClaimsHash()) > 0 && len(g.GetClaims()) == 0 {
		return nil, errClaimsDropped
	}
	req := &wire.LoginReq{Session: r.Session, User: g.GetIdentity(), Claims: g.GetClaims(), Needs: r.Needs}
	req.Open = r.Opener != nil && g.GetFirstEpoch() == 0 && g.GetAllowed() != wire.Permission_PERMISSION_LISTEN
	resp, err := s.ask(ctx, req)
	opens := err == nil && resp.GetTtlUs() != 0
	if opens {
		err = s.cfg.Open(ctx, r.openCommand(resp.GetTtlUs()))
	}
	// An admitted user may know a later session of the id than a node that lags.
	lags := resp.GetLogin().GetPermission() >= r.Needs && resp.GetLocation().GetFirstEpoch() < g.GetFirstEpoch()
	if err == nil && (opens || lags) {
		resp, err = s.ask(
			ctx,
			&wire.LoginReq{Session: r.Session, User: g.GetIdentity(), Claims: g.GetClaims(), Needs: r.Needs, Current: true},
		)
	}
	if err == nil {
		err = r.checkAnswer(resp, req.GetOpen())
	}
	if err != nil {
		return nil, err
	}
	g.Login, g.FirstEpoch = resp.GetLogin(), resp.GetLocation().GetFirstEpoch()
	g.Claims = nil
	return resp.GetLocation(), nil
}

// errClaimsDropped is for a grant from a pass or a relay whose answer has become void. The hook must not decide without
// the claims, which the client's next attempt brings again.
var errClaimsDropped = wire.Errorf(wire.Code_RETRY, "the user's access may have changed: attach again")

func (r Request) checkAnswer(resp *wire.LoginResp, wantedOpen bool) error {
	loc, known, user := resp.GetLocation(), r.Grant.GetFirstEpoch(), r.Grant.GetIdentity()
	switch permission := resp.GetLogin().GetPermission(); {
	case !loc.GetFound() && wantedOpen:
		return wire.Errorf(
			loc.GetGone(),
			"there is no session %q, and the authorizeOpen of its type does not let %q open it",
			r.Session,
			user,
		)
	case !loc.GetFound():
		return wire.Errorf(loc.GetGone(), "there is no session %q", r.Session)
	case known != 0 && known != loc.GetFirstEpoch():
		return wire.Errorf(
			wire.Code_SESSION_EXPIRED,
			"session %q has ended, and another was opened with its id: use a new handle for that one",
			r.Session,
		)
	case permission == wire.Permission_PERMISSION_UNSPECIFIED:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "the authorize of session %q does not admit %q", r.Session, user)
	case permission < r.Needs:
		return wire.Errorf(
			wire.Code_PERMISSION_DENIED,
			"this request needs the permission %s, but the authorize of session %q gives %q only %s",
			r.Needs.Label(),
			r.Session,
			user,
			permission.Label(),
		)
	}
	return nil
}

// openCommand returns the Open of a session that only logins and back ends can reach: no secret has its hash. The
// session is shared, so that a user's devices do not displace each other.
func (r Request) openCommand(ttlUS uint64) *wire.OpenSession {
	g := r.Grant
	nonce := sha256.Sum256(slices.Concat([]byte("baton login\x00"+r.Session+"\x00"+g.GetIdentity()+"\x00"), r.Opener))
	hash := sha256.Sum256(append([]byte("baton no secret"), nonce[:]...))
	return &wire.OpenSession{
		Session: r.Session, Nonce: nonce[:wire.IDBytes], SecretHash: hash[:], TtlUs: ttlUS, Shared: true, By: "login",
		Identity: g.GetIdentity(), Address: g.GetAddress(), IssuedUs: g.GetIssuedUs(), Checked: true,
	}
}

// ask serves req in the cell that answers for its session.
func (s *Service) ask(ctx context.Context, req *wire.LoginReq) (resp *wire.LoginResp, err error) {
	err = s.cfg.Router.Follow(req.GetSession(), func(cell uint32) (uint32, bool, error) {
		if cell == s.cfg.Router.OwnCell() {
			resp, err = s.Serve(ctx, req)
		} else {
			resp, err = s.cfg.Peers.AskCell(ctx, cell, req)
		}
		return resp.GetLocation().GetCell(), resp.GetLocation().GetGone() == wire.Code_OTHER_CELL, err
	})
	return resp, err
}
