package ingress

import (
	"bytes"
	"cmp"
	"context"
	"crypto/subtle"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/authorize"
	"github.com/baton-cluster/baton/worker/handler"
)

// LoginTime bounds the admission of a user who has no session secret, with the run of the authorization hook.
const LoginTime = 5 * time.Second

// ErrExpelled ends the streams of a user whose access a handler has revoked. It is retryable: the client attaches
// again, and the application's authorization then decides anew.
var ErrExpelled = wire.Errorf(wire.Code_RETRY, "the user's access may have changed: retry")

// ErrCheckAgain tells a client to attach again, because the local replica shows no access for it. The replica may
// lag, so this error is retryable, and the next attach gets the final answer.
var ErrCheckAgain = wire.Errorf(wire.Code_RETRY, "the client's access may have ended: attach again")

// locateAndCheckAccess finds the session that a client wants to attach to, and checks the client's access. It records
// the session's first epoch and secret version in the client's grant, so that the grant is void for a later session
// with the same id. It reads the local replica, which may lag, and so asks the leader before it returns a final error.
func (s *Server) locateAndCheckAccess(ctx context.Context, f *wire.AttachReq) (*wire.Location, error) {
	locate := s.locateBySecret
	if f.GetLogin() {
		locate = s.locateByLogin
	}
	loc, err := locate(ctx, f)
	if err != nil {
		return nil, err
	}
	g := f.GetGrant()
	if seen := cmp.Or(g.GetFirstEpoch(), f.GetEpoch()); seen != 0 && seen < loc.GetFirstEpoch() {
		// The new session numbers pushes and requests from 1 again, so continuing
		// would hide a gap (P5).
		return nil, wire.Errorf(
			wire.Code_SESSION_EXPIRED,
			"session %q has ended, and another was opened with its id: resume the new one",
			f.GetSession(),
		)
	}
	if seen := f.GetRecovery(); seen != 0 && seen != loc.GetRecovery() {
		// The session uses the numbers of its lost pushes again (P5).
		return nil, wire.Errorf(
			wire.Code_CLIENT_GONE,
			"session %q was restored or recovered, and its latest writes and pushes may be lost: resume it, or listen again",
			f.GetSession(),
		)
	}
	g.FirstEpoch, g.SecretVersion = loc.GetFirstEpoch(), loc.GetSecretVersion()
	return loc, s.checkGrant(ctx, f.GetSession(), g)
}

// locateBySecret returns a session's owner and epoch if the AttachReq has the session's secret, and otherwise an error.
func (s *Server) locateBySecret(ctx context.Context, f *wire.AttachReq) (*wire.Location, error) {
	loc := s.cfg.Router.LocalLocation(f.GetSession())
	if !loc.GetFound() || !secretMatches(f.GetSecret(), loc) || f.GetEpoch() > loc.GetEpoch() {
		req := &wire.LocateReq{Session: f.GetSession(), Epoch: f.GetEpoch(), InLog: wire.CheckSecret(f.GetSecret()) != nil}
		if !req.InLog {
			req.SecretHash = wire.HashSecret(f.GetSecret())
		}
		resp, err := s.cfg.Router.Locate(ctx, req)
		if err != nil {
			return nil, err
		}
		loc = resp.GetLocation()
	}
	if !loc.GetFound() || !secretMatches(f.GetSecret(), loc) {
		if err := s.checkClusterID(f.GetClusterId()); err != nil {
			return nil, err
		}
	}
	if !loc.GetFound() {
		return nil, wire.Errorf(loc.GetGone(), "there is no session %q", f.GetSession())
	}
	if !secretMatches(f.GetSecret(), loc) {
		return nil, wire.Errorf(wire.Code_BAD_SECRET, "the secret is not that of session %q, or was replaced", f.GetSession())
	}
	return loc, nil
}

// checkClusterID refuses a client of another cluster, so that the client does not
// take this cluster's error for the end of its session. The server checks this
// too, but the node may have learned its cluster id only since.
func (s *Server) checkClusterID(theirs []byte) error {
	switch ours := s.cfg.ClusterID(); {
	case len(theirs) == 0 || bytes.Equal(ours, theirs):
		return nil
	case len(ours) == 0:
		return wire.Errorf(wire.Code_RETRY, "this node does not know its cluster yet: retry")
	}
	return wire.Errorf(wire.Code_WRONG_CLUSTER, "this node belongs to another cluster; check the addresses")
}

func secretMatches(secret []byte, loc *wire.Location) bool {
	return wire.CheckSecret(secret) == nil && subtle.ConstantTimeCompare(wire.HashSecret(secret), loc.GetSecretHash()) == 1
}

// bindLogin makes the grant in an AttachReq match the way in which the client asks for access. For a client that
// presents the session's secret, it removes any login from the grant. For a client that logs in as a user, it makes
// sure that the grant has a login, and names the session that the client knew before. The grant may have come from an
// earlier attachment of either kind.
func bindLogin(f *wire.AttachReq) {
	if !f.GetLogin() {
		f.Grant.Login = nil
		return
	}
	known, _ := wire.ParsePushCursor(f.GetKnown())
	f.Grant.Login, f.Grant.FirstEpoch = cmp.Or(f.Grant.Login, &wire.Login{}), cmp.Or(f.Grant.FirstEpoch, known.Life.FirstEpoch)
}

// locateByLogin returns a session's owner and epoch for a client that has a user's credentials instead of the session's
// secret, and asks the application whether that user has access. If the grant still has a valid answer from an earlier
// attachment or from a relaying node, the application is not asked again. So a client that follows its session to a new
// owner waits for no app.
func (s *Server) locateByLogin(ctx context.Context, f *wire.AttachReq) (*wire.Location, error) {
	r := authorize.Request{
		Session: f.GetSession(),
		Grant:   f.GetGrant(),
		Needs:   min(f.RequestedPermission(), wire.Permission_PERMISSION_CALL),
	}
	if g := r.Grant; g.GetLogin().GetPermission() >= r.Needs {
		loc := s.cfg.Router.LocalLocation(r.Session)
		if epoch := max(f.GetEpoch(), g.GetFirstEpoch()); !loc.GetFound() || epoch > loc.GetEpoch() {
			resp, err := s.cfg.Router.Locate(ctx, &wire.LocateReq{Session: r.Session, Epoch: epoch})
			if err != nil {
				return nil, err
			}
			loc = resp.GetLocation()
		}
		if loc.Life().IsSameSession(g.Life()) && g.GetLogin().Counts(g.GetIdentity(), loc.GetRecovery(), loc.GetExpulsions()) {
			return loc, nil
		}
	}
	if f.GetOpen() {
		if r.Opener = f.GetTab(); len(r.Opener) == 0 {
			r.Opener = f.GetInstance()
		}
	}
	ctx, cancel := context.WithTimeout(s.ctx, LoginTime)
	defer cancel()
	loc, err := s.cfg.Authorizer.Admit(ctx, r)
	if wire.CodeOf(err).EndsSession() {
		err = cmp.Or(s.checkClusterID(f.GetClusterId()), err)
	}
	return loc, err
}

// checkGrant returns an error if a client's authorization (its grant) gives no access to a session. Before it refuses,
// it lets the local replica catch up with the log, and checks again.
func (s *Server) checkGrant(ctx context.Context, session string, g *wire.Grant) error {
	var denial *wire.Error
	check := func(st *state.Reader) { denial = DenialError(st, session, g) }
	s.cfg.View(check)
	if denial != nil {
		if err := s.cfg.Router.CatchUpPassively(ctx); err != nil {
			return err
		}
		s.cfg.View(check)
	}
	if denial != nil {
		return denial
	}
	return nil
}

// DenialError checks a client's authorization (its grant) against the local replica. It returns nil if the grant gives
// access to the session, and otherwise the error for the client. It allows for a grant that is newer than the replica.
func DenialError(st *state.Reader, session string, g *wire.Grant) *wire.Error {
	switch code := state.CheckGrant(st, session, g, true); code {
	case wire.Code_OK:
		return nil
	case wire.Code_RETRY:
		return ErrExpelled
	default:
		return wire.Errorf(code, "%s", handler.RefusalMessage(code))
	}
}

// CheckMayCall returns PERMISSION_DENIED if a client's authorization allows it only to listen and query, and not to
// call.
func CheckMayCall(g *wire.Grant) error {
	switch {
	case g.GetRequested() < wire.Permission_PERMISSION_CALL:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "this secret or ticket only lets a client listen and query")
	case g.GetAllowed() == wire.Permission_PERMISSION_LISTEN:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "this user may only listen and query")
	}
	return nil
}
