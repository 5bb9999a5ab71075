package worker

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/internal/worker/login"
	"github.com/baton-cluster/baton/store/state"
)

const (
	// authorizeTime bounds a run of the application's authorization, and loginTime all steps of a login.
	authorizeTime = 2 * time.Second
	loginTime     = 5 * time.Second
)

// errExpelled ends the streams of a login that a handler has expelled. The client's next attach gets the final result.
var errExpelled = wire.Errorf(wire.Code_RETRY, "the user's access may have changed: retry")

// Logins returns the part of the worker that admits users without a secret.
func (w *Worker) Logins() *login.Service { return w.logins }

// bindLogin makes a client's grant that of a login, or that of a secret, as its request says. A pass may be of either kind.
func bindLogin(f *wire.AttachReq) {
	if !f.GetLogin() {
		f.Grant.Login = nil
		return
	}
	known, _ := wire.ParsePushCursor(f.GetKnown())
	f.Grant.Login, f.Grant.FirstEpoch = cmp.Or(f.Grant.Login, &wire.Login{}), cmp.Or(f.Grant.FirstEpoch, known.Life.FirstEpoch)
}

// locateByLogin is locateBySecret for a login. An answer that comes with a pass or from a relay is enough as long as it
// counts, so a client that follows its session waits for no app.
func (w *Worker) locateByLogin(ctx context.Context, f *wire.AttachReq) (*wire.Location, error) {
	r := login.Request{Session: f.GetSession(), Grant: f.GetGrant(), Needs: min(f.RequestedPermission(), wire.Permission_PERMISSION_CALL)}
	if g := r.Grant; g.GetLogin().GetPermission() >= r.Needs {
		loc := w.router.LocalLocation(r.Session)
		if epoch := max(f.GetEpoch(), g.GetFirstEpoch()); !loc.GetFound() || epoch > loc.GetEpoch() {
			resp, err := w.router.Locate(ctx, &wire.LocateReq{Session: r.Session, Epoch: epoch})
			if err != nil {
				return nil, err
			}
			loc = resp.GetLocation()
		}
		if loc.Life().IsSameSession(g.Life()) && g.GetLogin().Counts(g.GetIdentity(), loc.GetRecovery(), loc.GetExpulsions()) {
			g.Claims = nil // as Admit does
			return loc, nil
		}
	}
	if f.GetOpen() {
		if r.Opener = f.GetTab(); len(r.Opener) == 0 {
			r.Opener = f.GetInstance()
		}
	}
	ctx, cancel := context.WithTimeout(w.ctx, loginTime)
	defer cancel()
	loc, err := w.logins.Admit(ctx, r)
	if wire.CodeOf(err).EndsSession() {
		err = cmp.Or(w.checkClusterID(f.GetClusterId()), err)
	}
	return loc, err
}

// openForLogin implements login.Config.Open.
func (w *Worker) openForLogin(ctx context.Context, o *wire.OpenSession) error {
	res, err := w.router.Open(ctx, o)
	if code := res.GetCode(); err == nil && code != wire.Code_OK && code != wire.Code_SESSION_EXISTS {
		return openError(code)
	}
	return err
}

// admitsLogin reports whether a grant, if it is that of a login, still counts. The activation learns of an expulsion
// before the local replica may.
func (a *activation) admitsLogin(g *wire.Grant) bool {
	return g.GetLogin() == nil || g.GetLogin().Counts(g.GetIdentity(), a.life.Recovery, a.expulsions)
}

// dismissExpelledClients ends the streams of the logins that handlers have expelled since its last call. s.mu is held.
func (s *session) dismissExpelledClients() {
	if s.act.dismissed == s.act.expulsions.GetCount() {
		return
	}
	s.act.dismissed = s.act.expulsions.GetCount()
	for q := range s.clients() {
		if !s.act.admitsLogin(q.att.grant) {
			s.expelClient(q.att, errExpelled)
		}
	}
}

// loginHooks implements login.Hooks. It needs no activation, so it runs for sessions that sleep or have another owner.
type loginHooks struct{ w *Worker }

func (h loginHooks) Authorize(ctx context.Context, session string, user login.User) (a login.Answer, err error) {
	replica := &replicaView{w: h.w, id: session, change: math.MaxUint64}
	defer replica.close()
	if replica.take() != nil {
		return a, wire.Errorf(wire.Code_RETRY, "the session has ended or moved in the meantime: retry")
	}
	row := replica.session.Describe()
	if row.GetStateVersion() > h.w.stateVersion {
		return a, wire.Errorf(wire.Code_UNAVAILABLE, "this node cannot read the session's state version: try another node")
	}
	replica.session.AddWork(row)
	a = login.Answer{
		Login:      &wire.Login{Expulsions: row.GetExpulsions().GetCount(), Recovery: row.GetRecovery()},
		FirstEpoch: row.GetFirstEpoch(),
		Change:     row.GetChange(),
	}
	return a, h.run(ctx, row, contents{Ordered: replica.keys(), replica: replica}, user.Name, func(v *handler.View) error {
		permission, err := h.w.app.Authorize(
			v,
			handler.SessionInfo{Opener: row.GetIdentity(), StateVersion: row.GetStateVersion(), Claims: []byte(user.Claims)},
		)
		if err == nil && permission > wire.Permission_PERMISSION_CLOSE {
			return wire.Errorf(wire.Code_BAD_REQUEST, "a login gives at most the permission close")
		}
		a.Login.Permission = permission
		return err
	})
}

func (h loginHooks) AuthorizeOpen(ctx context.Context, session string, user login.User) (ttl time.Duration, err error) {
	err = h.run(
		ctx,
		&wire.SessionRow{Id: session, PushNext: 1},
		contents{Ordered: state.Empty{}},
		user.Name,
		func(v *handler.View) (err error) {
			if ttl, err = h.w.app.AuthorizeOpen(
				v,
				[]byte(user.Claims),
			); err == nil && ttl != 0 &&
				!wire.IsValidTTL(uint64(ttl/time.Microsecond)) {
				return wire.ErrBadTTL
			}
			return err
		},
	)
	return ttl, err
}

// run calls hook with a view of a session.
func (h loginHooks) run(ctx context.Context, row *wire.SessionRow, c contents, user string, hook func(*handler.View) error) error {
	ctx, cancel := context.WithTimeout(ctx, authorizeTime)
	defer cancel()
	version := newActivation(row, row.GetChange()).versionWith(c)
	fence := handler.Fence{Session: row.GetId(), Epoch: row.GetEpoch(), Client: "login " + user, Identity: user}
	view := handler.NewView(h.w.app, &version, handler.NewLabel(), handler.Request{
		Fence: fence, User: wire.CallerKey{Kind: wire.CallerUser, Name: user}, Caller: loginCaller{ctx},
	})
	err := func() (err error) {
		defer h.w.app.RecoverPanic("authorize", &err)
		return hook(&view)
	}()
	switch code := wire.CodeOf(err); {
	case err == nil,
		err == handler.ErrNoAuthorizer,
		code == wire.Code_NO_APP,
		code == wire.Code_APPLICATION_ERROR,
		code == wire.Code_UPGRADE_FAILED:
		return err
	case code.RefusesCredentials():
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "%s", errorMessage(err))
	case ctx.Err() != nil:
		err = wire.Errorf(wire.Code_HANDLER_TIMEOUT, "it has not returned within %v", authorizeTime)
	}
	// The text may be confidential, and the user may be a stranger.
	h.w.cfg.Logger.Warn("the authorize of a session's type has failed", "session", row.GetId(), "identity", user, "err", err)
	return wire.Errorf(wire.Code_HANDLER_ERROR, "the authorize of the session's type has failed; the logs of node and app have the reason")
}

// loginCaller implements handler.Caller.
type loginCaller struct{ ctx context.Context }

func (c loginCaller) Context() context.Context   { return c.ctx }
func (loginCaller) Interrupted() <-chan struct{} { return nil }
func (loginCaller) Protect(bool) error           { return nil }
func (loginCaller) Traceparent() string          { return "" }
func (loginCaller) ConfirmMethod(string)         {}
