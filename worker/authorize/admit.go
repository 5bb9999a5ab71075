// Package authorize admits users who have logged in, but have no secret of a session. It asks the application's
// authorization hook for the session's type, and opens a missing session if the application allows that. DESIGN.md has
// the rules. The package is not a stable API.
package authorize

import (
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// Hooks runs the application's authorization hooks on the session's state in the local replica. The methods return the
// errors of handler.Authorizer, or errors with the codes NO_APP, RETRY, APPLICATION_ERROR, UPGRADE_FAILED or
// HANDLER_ERROR, or with OVERLOADED if they take too long.
type Hooks interface {
	Authorize(ctx context.Context, session string, user User) (Answer, error)
	// AuthorizeOpen decides whether a user may open a session that does not exist. It returns the TTL of the new
	// session, or 0 to refuse.
	AuthorizeOpen(ctx context.Context, session string, user User) (time.Duration, error)
	// AuthorizesOpen reports whether the session's type has the hook AuthorizeOpen.
	AuthorizesOpen(session string) bool
	// Deploy returns a number that changes whenever the code of the hooks may have changed.
	Deploy() uint64
	// Holds reports whether the basis of an answer holds in the local replica.
	Holds(session string, b handler.Basis) bool
}

// User is the name and the claims from a client's verified credentials.
type User struct {
	Name   string
	Claims string // a JSON object, or empty
	// Account is whose turns at an app the run of a hook takes. It is zero if the user has not caused the run.
	Account wire.CallerKey
}

// Answer is the result of Hooks.Authorize. Login has the user's permission. FirstEpoch and Change identify the session
// and the version of its state that the hook has read, so that a cached Answer can be checked later.
type Answer struct {
	Login      *wire.Login
	FirstEpoch uint64
	Change     uint64 // the log position of the session's last change, or 0 if the state may not be committed
	Basis      handler.Basis
	Deploy     uint64 // the result of Hooks.Deploy before the run
}

// Router is the subset of locate.Router that a Service uses.
type Router interface {
	OwnCell() uint32
	Follow(session string, try func(cell uint32) (next uint32, elsewhere bool, err error)) error
	CatchUp(context.Context) error
	CatchUpPassively(context.Context) error
}

// Peers sends an authorization request to Service.Serve at another node: at any node of a given cell, or at a given
// worker.
type Peers interface {
	AskCell(ctx context.Context, cell uint32, req *wire.LoginReq) (*wire.LoginResp, error)
	AskWorker(ctx context.Context, w *wire.WorkerRow, req *wire.LoginReq) (*wire.LoginResp, error)
}

// Config holds the dependencies of a Service. All fields are required, except that Peers is needed only if the cluster
// has several cells or uses apps.
type Config struct {
	Self   string // the node's id
	View   func(func(*state.Reader))
	Router Router
	Hooks  Hooks
	Peers  Peers
	// Open opens a session. It also succeeds if a session with that id exists already.
	Open func(context.Context, *wire.OpenSession) error
	// NoteTrouble is told of a user's request that has got no answer from the hook.
	NoteTrouble func(session, user string)
	Clock       env.Clock
}

// Service decides which sessions a logged-in user may access. It does so for the clients of this node, and answers the
// requests of other nodes about the sessions of its cell. It is safe for concurrent use.
type Service struct {
	cfg      Config
	turns    turns
	answers  answers
	standing standingAnswers
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg: cfg} }

// Request is a user's request for access to a session.
type Request struct {
	Session string
	// Grant holds the user's verified identity and claims. If the client has been attached to the session before, Grant
	// also has that session's first epoch, so that the client never reaches a later session with the same id.
	Grant *wire.Grant
	Needs wire.Permission
	// Opener is not nil if the client wants the session to be opened in case it is missing. The nonce of the Open
	// derives from this value. So all requests with the same value open at most one session, even if a delayed copy
	// arrives after that session has ended (S10). A generated id is opened only if Opener is its nonce; see wire.TypedID.
	Opener []byte
	// Keys has the idempotency keys for the Open, or is nil.
	Keys *wire.OpenKeys
}

// Admit checks that the application gives the user the permission r.Needs in the session, and returns the session's
// location. It opens a missing session if the request asks for that and the application allows it. On success Admit
// modifies r.Grant: it sets Login and FirstEpoch.
//
// Admit assigns no owner to an idle session, and a refusal costs no log entry. It does not check revocations.
//
// It fails with NOT_AUTHORISED if the grant has no identity, and with PERMISSION_DENIED if the application refuses. It
// also returns the errors of a missing session, of an Open, and of Hooks.
func (s *Service) Admit(ctx context.Context, r Request) (*wire.Location, error) {
	g := r.Grant
	if g.GetIdentity() == "" {
		return nil, wire.Errorf(
			wire.Code_NOT_AUTHORISED,
			"without a ticket, a client needs credentials that name its user: log in, and check the setting auth",
		)
	}
	if g.LacksClaims() {
		return nil, errClaimsDropped
	}
	req := &wire.LoginReq{Session: r.Session, User: g.GetIdentity(), Claims: g.GetClaims(), Needs: r.Needs}
	req.Open = r.Opener != nil && g.GetFirstEpoch() == 0 && g.GetAllowed() != wire.Permission_PERMISSION_LISTEN &&
		wire.MayOpen(r.Session, r.Opener)
	resp, err := s.ask(ctx, req)
	opens := err == nil && resp.GetTtlUs() != 0
	if opens {
		err = s.cfg.Open(ctx, r.openCommand(resp.GetTtlUs()))
	}
	// If the client knows a later session of this id than the node that has answered, that node's replica lags. Ask
	// again on a current state, as after an Open.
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
	return resp.GetLocation(), nil
}

// CheckOpener fails with PERMISSION_DENIED if the type of a session has the hook AuthorizeOpen, and that refuses the user of the
// grant g. It also returns the errors of Hooks.
func (s *Service) CheckOpener(ctx context.Context, session string, g *wire.Grant) error {
	if !s.cfg.Hooks.AuthorizesOpen(session) {
		return nil
	}
	if err := s.answers.charge(s.cfg.Clock.Now(), g.GetIdentity(), 0); err != nil {
		return err
	}
	ttl, err := s.cfg.Hooks.AuthorizeOpen(ctx, session, User{g.GetIdentity(), string(g.GetClaims()), wire.UserKey(g.GetIdentity())})
	if err == nil && ttl == 0 {
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "the authorizeOpen of the type does not let %q open %q", g.GetIdentity(), session)
	}
	return err
}

// errClaimsDropped is the error for a client that must be authorized again, but whose grant is from its pass. The client
// must attach again, which brings the claims.
var errClaimsDropped = wire.Errorf(wire.Code_RETRY, "the user's access may have changed: attach again")

func (r Request) checkAnswer(resp *wire.LoginResp, wantedOpen bool) error {
	loc, known, user := resp.GetLocation(), r.Grant.GetFirstEpoch(), r.Grant.GetIdentity()
	switch permission := resp.GetLogin().GetPermission(); {
	case !loc.GetFound() && wantedOpen && wire.IsTypedID(r.Session):
		return wire.Errorf(
			wire.Code_PERMISSION_DENIED,
			"the authorizeOpen of the session's type does not let %q create %q",
			user,
			r.Session,
		)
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
	case permission == wire.Permission_PERMISSION_UNSPECIFIED, permission < r.Needs:
		return ErrLacksPermission(r.Session, user, permission, r.Needs)
	}
	return nil
}

// openCommand returns the command that opens the session for a logged-in user. The hash of the session's secret is made
// up so that no secret matches it, and so only logged-in users and back ends can reach the session. The session is
// shared, so that a user's devices do not displace each other.
func (r Request) openCommand(ttlUS uint64) *wire.OpenSession {
	g := r.Grant
	nonce := sha256.Sum256(slices.Concat([]byte("baton login\x00"+r.Session+"\x00"+g.GetIdentity()+"\x00"), r.Opener))
	hash := sha256.Sum256(append([]byte("baton no secret"), nonce[:]...))
	if wire.IsTypedID(r.Session) {
		copy(nonce[:], r.Opener)
	}
	return &wire.OpenSession{
		Session: r.Session, Nonce: nonce[:wire.IDBytes], SecretHash: hash[:], TtlUs: ttlUS, Shared: true, By: "login",
		Identity: g.GetIdentity(), Address: g.GetAddress(), IssuedUs: g.GetIssuedUs(), Keys: r.Keys,
	}
}

// ask has the request answered in the cell that has the session: by Serve if that is this node's cell, and otherwise by
// a node of the other cell.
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
