package worker

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/authorize"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/ingress"
)

// authorizeTime bounds one run of the application's authorization hook.
const authorizeTime = 2 * time.Second

// Authorizer returns the part of the worker that admits users without a secret.
func (w *Worker) Authorizer() *authorize.Service { return w.authorizer }

// admitsLogin reports false if a grant comes from a user's login, and a handler has revoked that user's access since,
// or the session was recovered. It asks the activation, which may learn of a revocation before the local replica does.
func (a *activation) admitsLogin(g *wire.Grant) bool {
	return g.GetLogin() == nil || g.GetLogin().Counts(g.GetIdentity(), a.life.Recovery, a.expulsions)
}

// dismissExpelledClients ends the streams of the users whose access a handler has revoked since the last call of this
// method. s.mu is held.
func (s *session) dismissExpelledClients() {
	if s.act.dismissed == s.act.expulsions.GetCount() {
		return
	}
	s.act.dismissed = s.act.expulsions.GetCount()
	for q := range s.clients() {
		if !s.act.admitsLogin(q.att.grant) {
			s.expelClient(q.att, ingress.ErrExpelled)
		}
	}
}

// authorizeHooks runs the application's hooks that decide whether a user may use or open a session. It implements
// authorize.Hooks. It reads the local replica and needs no activation, so it also works for sessions that sleep or have
// another owner.
type authorizeHooks struct{ w *Worker }

func (h authorizeHooks) Deploy() uint64 { return h.w.app.Hooks().AppsVersion }

func (h authorizeHooks) AuthorizesOpen(session string) bool {
	return h.w.app.TypeOf(session).AuthorizesOpen
}

// withReplica calls f with a session's row and a view of its state in the local replica.
func (h authorizeHooks) withReplica(session string, f func(*wire.SessionRow, *handler.View) error) error {
	replica := &replicaView{w: h.w, id: session, change: math.MaxUint64}
	defer replica.close()
	if replica.take() != nil {
		return wire.Errorf(wire.Code_RETRY, "the session has ended or moved in the meantime: retry")
	}
	row := replica.session.Describe()
	replica.session.AddWork(row)
	return f(row, h.newView(row, contents{Ordered: replica.keys(), replica: replica}))
}

func (h authorizeHooks) newView(row *wire.SessionRow, c contents) *handler.View {
	version := newActivation(row, row.GetChange()).versionWith(c)
	request := handler.Request{Fence: handler.Fence{Session: row.GetId(), Epoch: row.GetEpoch()}}
	return new(handler.NewView(h.w.app, &version, handler.NewLabel(), request))
}

func (h authorizeHooks) Holds(session string, b handler.Basis) (holds bool) {
	err := h.withReplica(session, func(_ *wire.SessionRow, v *handler.View) error {
		holds = b.HoldsIn(v)
		return nil
	})
	return holds && err == nil
}

func (h authorizeHooks) Authorize(ctx context.Context, session string, user authorize.User) (a authorize.Answer, err error) {
	isNew, opener := false, ""
	err = h.withReplica(session, func(row *wire.SessionRow, v *handler.View) (err error) {
		if row.GetStateVersion() > h.w.stateVersion {
			return wire.Errorf(wire.Code_UNAVAILABLE, "this node cannot read the session's state version: try another node")
		}
		if isNew, opener = row.GetIsNew() && h.w.canCreate(session), row.GetIdentity(); !isNew {
			a, err = h.authorize(ctx, v, row.Life(), handler.SessionInfo{Opener: opener, StateVersion: row.GetStateVersion()}, user)
			a.Change = row.GetChange()
		}
		return err
	})
	if !isNew {
		return a, err
	}
	_, err = h.w.cfg.Call(ctx, session, wire.CreateMethod, nil) // the hook must see what the creation stores
	if wire.CodeOf(err) == wire.Code_APPLICATION_ERROR && user.Name != opener {
		err = wire.Errorf(wire.Code_RETRY, "the session of another user was refused, and is being closed: retry")
	}
	return a, cmp.Or(err, handler.ErrUpgraded)
}

// authorize runs the hook Authorize on the state of a view, and notes what the hook reads.
func (h authorizeHooks) authorize(
	ctx context.Context,
	on *handler.View,
	life wire.Life,
	info handler.SessionInfo,
	user authorize.User,
) (authorize.Answer, error) {
	a := authorize.Answer{
		Login:      &wire.Login{Expulsions: on.Expulsions().GetCount(), Recovery: life.Recovery},
		FirstEpoch: life.FirstEpoch,
		Deploy:     h.Deploy(),
	}
	info.Reads = new(handler.Reads)
	err := h.run(ctx, on, user, func(v *handler.View) error {
		permission, err := h.w.app.Authorize(v, info)
		switch {
		case err != nil:
			return err
		case permission > wire.Permission_PERMISSION_CLOSE:
			return wire.Errorf(wire.Code_BAD_REQUEST, "authorize gives at most the permission close")
		case info.StateVersion == h.w.stateVersion: // after an upgrade, the hook may read other keys
			a.Basis = info.Reads.BasisIn(v)
		}
		a.Login.Permission = permission
		return nil
	})
	return a, err
}

func (h authorizeHooks) AuthorizeOpen(ctx context.Context, session string, user authorize.User) (ttl time.Duration, err error) {
	authorize := func(v *handler.View) (err error) {
		ttl, err = h.w.app.AuthorizeOpen(v)
		if err == nil && ttl != 0 && !wire.IsValidTTL(uint64(ttl/time.Microsecond)) {
			return api.ErrBadTTL
		}
		return err
	}
	err = h.run(ctx, h.newView(&wire.SessionRow{Id: session, PushNext: 1}, contents{Ordered: state.Empty{}}), user, authorize)
	return ttl, err
}

// run calls an authorization hook for a user on the state of a view, within authorizeTime. It logs an unexpected error, and
// returns a general error in its place, because the user may have no access.
func (h authorizeHooks) run(ctx context.Context, on *handler.View, user authorize.User, hook func(*handler.View) error) error {
	ctx, cancel := context.WithTimeout(ctx, authorizeTime)
	defer cancel()
	fence := handler.Fence{Session: on.Session(), Epoch: on.Fence().Epoch, Client: "login " + user.Name, Identity: user.Name}
	view := on.ForHook(
		ctx,
		handler.Request{Fence: fence, User: user.Account, Claims: []byte(user.Claims), Caller: handler.ContextCaller{Ctx: ctx}},
	)
	err := func() (err error) {
		defer h.w.app.RecoverPanic("authorize", &err)
		return hook(view)
	}()
	warn := func(message string, args ...any) {
		if h.w.errorLines.take(h.w.cfg.Clock.Now()) {
			h.w.cfg.Logger.Warn(message, append([]any{"session", fence.Session}, args...)...)
		}
	}
	switch code := wire.CodeOf(err); {
	case err == nil,
		err == handler.ErrNoAuthorizer,
		err == handler.ErrNeedsUpgrade,
		code == wire.Code_NO_APP,
		code == wire.Code_APPLICATION_ERROR,
		code == wire.Code_UPGRADE_FAILED:
		return err
	case code.RefusesCredentials():
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "%s", errorMessage(err))
	case ctx.Err() != nil: // it may only have waited for a busy app (P12)
		warn("the authorize of a session's type has not returned in time", "limit", authorizeTime)
		return wire.Errorf(wire.Code_OVERLOADED, "the authorize of the session's type has not returned within %v: retry", authorizeTime)
	}
	// The text may be confidential, and the user may have no access.
	warn("the authorize of a session's type has failed", "identity", user.Name, "err", err)
	return wire.Errorf(wire.Code_HANDLER_ERROR, "the authorize of the session's type has failed; the logs of node and app have the reason")
}
