package worker

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/authorize"
	"github.com/baton-cluster/baton/worker/handler"
	"github.com/baton-cluster/baton/worker/ingress"
)

// The owner keeps the access of admitted users in line with the authorization hook (U7 in authorize/DESIGN.md). It checks
// before each of their requests, and reviews all connected users after the session or the apps have changed.

// reviewsOfSessionMax and reviewsMax bound the users that are reviewed at once, in one session and at the node.
const (
	reviewsOfSessionMax = 16
	reviewsMax          = 256
)

var errNoAnswer = wire.Errorf(wire.Code_RETRY, "the authorize of the session's type gives no answer at present: retry")

// presentPermission returns what the hook gives an admitted user on the state of v. It runs the hook only if its last answer
// no longer stands. The run counts against the given user's turns at an app.
func (w *Worker) presentPermission(
	ctx context.Context,
	act *activation,
	g *wire.Grant,
	v *handler.View,
	user wire.CallerKey,
) (wire.Permission, error) {
	hooks, session := authorizeHooks{w}, v.Session()
	last := w.authorizer.Standing(session, g)
	if last.Applies(g.GetIdentity(), act.life, v.Expulsions(), hooks.Deploy()) && last.Basis.HoldsIn(v) {
		return last.Login.GetPermission(), nil
	}
	if g.LacksClaims() {
		return 0, errNoAnswer
	}
	info := handler.SessionInfo{Opener: act.opener, StateVersion: w.stateVersion, IsOwners: true}
	a, err := hooks.authorize(ctx, v, act.life, info, authorize.User{Name: g.GetIdentity(), Claims: string(g.GetClaims()), Account: user})
	if err == nil {
		w.authorizer.Keep(session, g, a)
	}
	return a.Login.GetPermission(), err
}

// recheckCaller gives a request, and the view on which it is about to run, the permission that its user has now. It fails with
// the hook's refusal, or with a handler.NotRunError if the hook gives no answer. It does nothing for other callers.
func (run *handlerRun) recheckCaller(act *activation, v *handler.View, needs wire.Permission) error {
	r := run.req
	g := r.grant()
	if g.GetLogin() == nil {
		return nil
	}
	permission, err := run.w.presentPermission(run.Context(), act, g, v, v.User())
	switch {
	case err == nil && permission < needs:
		return authorize.ErrLacksPermission(v.Session(), g.GetIdentity(), permission, needs)
	case err == nil:
		r.permission = min(permission, cmp.Or(g.GetAllowed(), permission))
		if r.att == nil || !r.att.listens {
			r.permission = min(r.permission, g.GetRequested())
		}
		v.SetPermission(r.permission)
		return nil
	case authorize.IsRefusal(err), err == handler.ErrNeedsUpgrade:
		return err
	case wire.CodeOf(err) == wire.Code_NO_APP:
		return handler.NotRunError{Err: err}
	}
	return handler.NotRunError{Err: errNoAnswer}
}

// recheckBeforeCall checks that a call's user may still write. The authorization hook sees the uncommitted changes of the
// earlier handlers in the same batch.
func (run *handlerRun) recheckBeforeCall(tx *handler.Tx) error {
	if run.req.grant().GetLogin() == nil {
		return nil
	}
	err := run.recheckCaller(run.batch.act, tx.View(), wire.Permission_PERMISSION_CALL)
	if x := run.req.external; x != nil && authorize.IsRefusal(err) {
		x.admitted, x.isNew = false, false
	}
	return err
}

// recheckBeforeQuery checks that a query's user may still read the session. If the authorization hook fails or is away, it
// returns an error after which the client retries.
func (rd *read) recheckBeforeQuery() error {
	if rd.isFollowed {
		return nil
	}
	err := rd.run.recheckCaller(rd.act, &rd.view, wire.Permission_PERMISSION_LISTEN)
	if notRun, ok := err.(handler.NotRunError); ok && err != handler.ErrNeedsUpgrade {
		rd.lacksAnswer = notRun.Err == errNoAnswer
		return notRun.Err
	}
	return err
}

// recheckPass asks the hook about a client that attaches, whose answer may be as old as its pass. It updates the client's
// grant. If the hook is away or fails, the client is let in, but gets nothing to read until a review has an answer.
func (w *Worker) recheckPass(session string, att *attachment) error {
	g := att.grant
	if g.GetLogin() == nil || g.LacksClaims() {
		return nil
	}
	ctx, cancel := context.WithTimeout(w.ctx, ingress.LoginTime)
	defer cancel()
	login, err := w.authorizer.Recheck(ctx, session, g, min(g.GetRequested(), wire.Permission_PERMISSION_CALL))
	switch code := wire.CodeOf(err); {
	case err == nil:
		g.Login = login
	case code == wire.Code_NO_APP, code == wire.Code_HANDLER_ERROR, code == wire.Code_UPGRADE_FAILED, err == handler.ErrNoAuthorizer:
		att.awaitsAnswer = true
	default:
		return err
	}
	return nil
}

// accessReview schedules the reviews of a session's connected users.
type accessReview struct {
	clients   int           // the connected clients that the hook has admitted
	isDue     bool          // something has changed since the last review began
	isPending bool          // a review is scheduled, or runs
	nextAt    time.Duration // the earliest time for the next review, on the worker's clock
}

// scheduleReview makes sure that a review begins after this call, as soon as the last one is long enough ago. s.mu is held.
func (s *session) scheduleReview() {
	v := &s.review
	if v.isDue = v.clients > 0; v.isDue && !v.isPending {
		v.isPending = true
		s.w.cfg.Clock.AfterFunc(max(0, v.nextAt-s.w.cfg.Clock.Now()), func() { s.w.spawn(s.reviewUsers) })
	}
}

// reviewUsers checks all connected clients that the hook has admitted.
func (s *session) reviewUsers() {
	users := s.beginReview()
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(len(users), reviewsOfSessionMax) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(users)) && s.w.ctx.Err() == nil; i = next.Add(1) - 1 {
				if !s.reviewUser(users[i]) {
					return
				}
			}
		})
	}
	wg.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.review.isPending = false
	if s.review.isDue && s.w.ctx.Err() == nil {
		s.scheduleReview()
	}
}

// beginReview returns the clients to review. Those that share an answer form one group.
func (s *session) beginReview() (users [][]*attachment) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.review.isDue, s.review.nextAt = false, s.w.cfg.Clock.Now()+authorize.RecheckEvery
	type user struct {
		name, claimsHash string
		admitted         wire.Permission
	}
	indexes := make(map[user]int, s.review.clients)
	for q := range s.clients() {
		g := q.att.grant
		if g.GetLogin() == nil || q.att.isDisconnected {
			continue
		}
		u := user{g.GetIdentity(), string(g.GetClaimsHash()), g.GetLogin().GetPermission()}
		i, ok := indexes[u]
		if !ok {
			i, indexes[u], users = len(users), len(users), append(users, nil)
		}
		users[i] = append(users[i], q.att)
	}
	return users
}

// reviewUser checks clients that share an answer. It reports false if no other user can get an answer now either.
func (s *session) reviewUser(clients []*attachment) bool {
	s.w.reviews <- struct{}{}
	permission, err := s.askAboutListener(clients[0].grant)
	<-s.w.reviews
	if err == handler.ErrNeedsUpgrade {
		s.requestUpgrade()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case wire.CodeOf(err) == wire.Code_NO_APP: // the app's return causes the next review
		return false
	case err == errNotServed, err == handler.ErrNeedsUpgrade:
		s.review.isDue = true
		return false
	}
	for _, att := range clients {
		if s.queueOf(att) != nil && !att.isDisconnected {
			s.applyReview(att, permission, err)
		}
	}
	return true
}

// askAboutListener returns the permission that a connected user has on the session's present state. It fails with errNotServed
// if this node cannot read that state now.
func (s *session) askAboutListener(g *wire.Grant) (wire.Permission, error) {
	s.mu.Lock()
	act, c, ok := s.act, contents{}, s.runsFollowedQueries()
	if ok {
		c, ok = s.readContents(true)
	}
	if !ok {
		s.mu.Unlock()
		return 0, errNotServed
	}
	state := act.versionWith(c)
	view := handler.NewView(s.w.app, &state, act.label, handler.Request{Fence: handler.Fence{Session: s.id, Epoch: act.epoch}})
	s.mu.Unlock()
	defer state.close()
	permission, err := s.w.presentPermission(s.w.ctx, act, g, &view, wire.CallerKey{}) // so no user can delay her own review
	if state.failure() != nil {
		return 0, errNotServed
	}
	return permission, err
}

// applyReview ends a client's stream if its user has lost a permission. The client attaches again, and so gets the hook's
// refusal, or its new permission. s.mu is held.
func (s *session) applyReview(att *attachment, permission wire.Permission, err error) {
	now := s.w.cfg.Clock.Now()
	switch {
	case err != nil && !authorize.IsRefusal(err):
		att.trustedUntil = cmp.Or(att.trustedUntil, now+authorize.FailurePatience)
		att.awaitsAnswer = att.awaitsAnswer || now >= att.trustedUntil
		s.review.isDue = true
	case permission < att.grant.GetLogin().GetPermission():
		s.expelClient(att, ingress.ErrExpelled)
	case att.awaitsAnswer:
		att.awaitsAnswer, att.trustedUntil = false, 0
		s.rerunFollowedQueries()
		if s.service() == serviceServing {
			s.sendPushes(att)
		} else if s.act != nil {
			s.act.offered = 0
		}
	default:
		att.trustedUntil = 0
	}
}
