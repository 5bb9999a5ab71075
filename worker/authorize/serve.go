package authorize

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// Serve decides what a user may do in a session of this cell, from a cached result or by running the authorization
// hook. If the session belongs to another cell, the response has a location with the code OTHER_CELL.
func (s *Service) Serve(ctx context.Context, req *wire.LoginReq) (*wire.LoginResp, error) {
	serve := s.serveAdmission
	if req.GetRecheck() {
		serve = s.serveRecheck
	}
	resp, err := serve(ctx, req)
	if err != nil && !IsRefusal(err) && err != handler.ErrNoAuthorizer && !req.GetForwarded() {
		s.cfg.NoteTrouble(req.GetSession(), req.GetUser())
	}
	return resp, err
}

func (s *Service) serveAdmission(ctx context.Context, req *wire.LoginReq) (*wire.LoginResp, error) {
	// A cached answer is checked only against the local replica. That is not enough if the session may have ended, or
	// may have been opened, just now.
	mayLag := !req.GetOpen() && !req.GetCurrent()
	if resp := s.recall(req); resp != nil && mayLag {
		return resp, nil
	}
	end, err := s.turns.await(ctx, keyOf(req))
	if err != nil {
		return nil, err
	}
	defer end()
	catchUp := s.cfg.Router.CatchUpPassively
	if req.GetCurrent() || s.recall(req) != nil { // the user was admitted, so is worth the faster, costlier wait
		catchUp = s.cfg.Router.CatchUp
	}
	if err := catchUp(ctx); err != nil {
		return nil, err
	}
	if resp := s.recall(req); resp != nil { // perhaps another stream of the same page has asked meanwhile
		return resp, nil
	}
	return s.answer(ctx, req)
}

// answer asks the hook at this node, or else at a node that has the session's app.
func (s *Service) answer(ctx context.Context, req *wire.LoginReq) (*wire.LoginResp, error) {
	resp, err := s.answerHere(ctx, req)
	if err == handler.ErrUpgraded && s.cfg.Router.CatchUp(ctx) == nil {
		resp, err = s.answerHere(ctx, req)
	}
	if err == handler.ErrNoAuthorizer || wire.CodeOf(err) == wire.Code_NO_APP {
		return s.answerElsewhere(ctx, req, err)
	}
	return resp, err
}

// recall returns a response from the cache if a recent run of the hook has given the user the needed permission, and
// the user has not been expelled since. Otherwise it returns nil. The local replica may lag, so recall may miss a very
// recent expulsion; the session's owner and the store check for that again.
func (s *Service) recall(req *wire.LoginReq) *wire.LoginResp {
	a := s.answers.get(s.cfg.Clock.Now(), keyOf(req))
	if a.Login.GetPermission() < max(req.GetNeeds(), wire.Permission_PERMISSION_LISTEN) {
		return nil
	}
	loc, _ := s.read(req.GetSession())
	if loc.GetFirstEpoch() != a.FirstEpoch || !a.Login.Counts(req.GetUser(), loc.GetRecovery(), loc.GetExpulsions()) {
		return nil
	}
	return &wire.LoginResp{Location: loc, Login: a.Login}
}

func (s *Service) read(session string) (loc *wire.Location, sum state.Summary) {
	s.cfg.View(func(st *state.Reader) {
		loc = st.Location(session)
		sum, _ = st.Session(session)
	})
	return loc, sum
}

// answerHere answers a request with this node's hooks: Authorize if the session exists, and AuthorizeOpen if the
// session is missing and the client wants to open it. It uses a cached result of Authorize instead if the session has
// not changed since.
func (s *Service) answerHere(ctx context.Context, req *wire.LoginReq) (*wire.LoginResp, error) {
	key, now := keyOf(req), s.cfg.Clock.Now()
	loc, sum := s.read(key.session)
	resp := &wire.LoginResp{Location: loc}
	if !loc.GetFound() && (!req.GetOpen() || loc.GetGone() == wire.Code_OTHER_CELL) {
		return resp, nil
	}
	a := s.answers.get(now, key)
	if loc.GetFound() && a.FirstEpoch == loc.GetFirstEpoch() && a.Change == sum.Change && a.Deploy == s.cfg.Hooks.Deploy() {
		resp.Login = a.Login
		return resp, nil
	}
	if err := s.answers.charge(now, key.user, sum.Bytes-sum.ItemBytes); err != nil {
		return nil, err
	}
	user := User{req.GetUser(), string(req.GetClaims()), wire.UserKey(req.GetUser())}
	if !loc.GetFound() {
		ttl, err := s.cfg.Hooks.AuthorizeOpen(ctx, key.session, user)
		resp.TtlUs = uint64(ttl / time.Microsecond)
		return resp, err
	}
	a, err := s.cfg.Hooks.Authorize(ctx, key.session, user)
	if err != nil {
		return nil, err
	}
	if a.FirstEpoch != loc.GetFirstEpoch() {
		return nil, wire.Errorf(wire.Code_RETRY, "the session was opened again in the meantime: retry")
	}
	s.answers.put(now, key, a)
	s.standing.put(now, standingKey{key, a.Login.GetPermission()}, a)
	if req.GetRecheck() {
		s.standing.put(now, standingKey{key, req.GetNeeds()}, a)
	}
	resp.Login = a.Login
	return resp, nil
}

// answerElsewhere handles a request for which this node has found no authorization hook or no app; the parameter lack
// is the error that says so. It forwards the request, at most once, to a node that has the session's app. If the
// session's type has no hook at all, or no such node exists, it returns an error, or the location of a missing session.
func (s *Service) answerElsewhere(ctx context.Context, req *wire.LoginReq, lack error) (*wire.LoginResp, error) {
	var workers []*wire.WorkerRow
	var hasApp, hadApp bool
	s.cfg.View(func(st *state.Reader) {
		id := req.GetSession()
		hasApp, hadApp = st.Worker(s.cfg.Self).HasApp(id), st.HasAppToken(id) && st.HasHadApp(id)
		workers = slices.DeleteFunc(st.Workers(), func(w *wire.WorkerRow) bool {
			return w.GetId() == s.cfg.Self || w.GetState() == wire.WorkerState_WORKER_STATE_FENCED || !w.HasApp(id)
		})
	})
	switch {
	case lack == handler.ErrNoAuthorizer && (hasApp || !hadApp):
		if loc, _ := s.read(req.GetSession()); !loc.GetFound() {
			return &wire.LoginResp{Location: loc}, nil
		}
		return nil, lack
	case len(workers) > 0 && !req.GetForwarded():
		req = proto.CloneOf(req)
		req.Forwarded = true
		return s.cfg.Peers.AskWorker(ctx, workers[rand.N(len(workers))], req)
	case lack == handler.ErrNoAuthorizer: // this node has no web port
		return nil, wire.Errorf(wire.Code_NO_APP, "no app that serves session %q is connected: start the app", req.GetSession())
	}
	return nil, lack
}
