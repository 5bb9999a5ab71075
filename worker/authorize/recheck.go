package authorize

import (
	"context"
	"crypto/sha256"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// RecheckEvery is the least time between two checks of a user who only listens, and the longest time for which that user
	// keeps an access that the hook no longer gives.
	RecheckEvery = 5 * time.Second
	// FailurePatience is how long a listener still gets pushes while the hook fails. Its pushes then wait for an answer,
	// because a hook may fail just for a user who was removed, by looking up her entry.
	FailurePatience = time.Minute
	// standingLife is how long an answer that nobody uses is kept at least, unless the node needs its place.
	standingLife = 10 * time.Minute
)

// IsRefusal reports whether an error of the hook puts its user out. All other errors mean that there is no answer yet.
func IsRefusal(err error) bool {
	code := wire.CodeOf(err)
	return code == wire.Code_APPLICATION_ERROR || code == wire.Code_PERMISSION_DENIED && err != handler.ErrNoAuthorizer
}

// ErrLacksPermission returns the error for a user to whom the hook gives less than a request needs.
func ErrLacksPermission(session, user string, has, needs wire.Permission) error {
	if has == wire.Permission_PERMISSION_UNSPECIFIED {
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "the authorize of session %q does not admit %q", session, user)
	}
	return wire.Errorf(wire.Code_PERMISSION_DENIED,
		"this request needs the permission %s, but the authorize of session %q gives %q only %s", needs.Label(), session, user, has.Label())
}

// Recheck returns the hook's present answer for a user who was admitted with the grant g, which must have its claims. The
// hook runs only if what it has read has changed, or after a deploy (U7). Recheck fails as Admit does if the user has
// less than the permission needs.
func (s *Service) Recheck(ctx context.Context, session string, g *wire.Grant, needs wire.Permission) (*wire.Login, error) {
	resp, err := s.ask(ctx, &wire.LoginReq{
		Session: session, User: g.GetIdentity(), Claims: g.GetClaims(), Needs: g.GetLogin().GetPermission(), Recheck: true,
	})
	if err == nil {
		err = Request{Session: session, Grant: g, Needs: needs}.checkAnswer(resp, false)
	}
	return resp.GetLogin(), err
}

// serveRecheck is Serve for a user who has been admitted with the permission req.Needs. It waits for the log only before it
// takes something away.
func (s *Service) serveRecheck(ctx context.Context, req *wire.LoginReq) (*wire.LoginResp, error) {
	loc, sum := s.read(req.GetSession())
	a := s.standing.get(s.cfg.Clock.Now(), standingKey{keyOf(req), req.GetNeeds()})
	if a.Applies(req.GetUser(), loc.Life(), loc.GetExpulsions(), s.cfg.Hooks.Deploy()) {
		if a.Change == sum.Change || s.cfg.Hooks.Holds(req.GetSession(), a.Basis) {
			return &wire.LoginResp{Location: loc, Login: a.Login}, nil
		}
	}
	end, err := s.turns.await(ctx, keyOf(req))
	if err != nil {
		return nil, err
	}
	defer end()
	resp, err := s.answer(ctx, req)
	isLower := err == nil && resp.GetLogin().GetPermission() < req.GetNeeds() && resp.GetLocation().GetGone() != wire.Code_OTHER_CELL
	if !isLower && !IsRefusal(err) {
		return resp, err
	}
	if err := s.cfg.Router.CatchUpPassively(ctx); err != nil {
		return nil, err
	}
	return s.answer(ctx, req)
}

// Applies reports whether an answer may still be used for a user, provided that its basis holds. The other arguments
// describe the session and the node as they are now.
func (a Answer) Applies(user string, life wire.Life, e *wire.Expulsions, deploy uint64) bool {
	return a.FirstEpoch == life.FirstEpoch && a.Deploy == deploy && a.Login.Counts(user, life.Recovery, e)
}

// Standing returns the last answer at this node for a user who was admitted with the grant g, or the zero Answer.
func (s *Service) Standing(session string, g *wire.Grant) Answer {
	return s.standing.get(s.cfg.Clock.Now(), standingKeyOf(session, g))
}

// Keep records an answer that a session's owner has got for a user who was admitted with the grant g.
func (s *Service) Keep(session string, g *wire.Grant, a Answer) {
	s.standing.put(s.cfg.Clock.Now(), standingKeyOf(session, g), a)
}

// standingKey includes the permission with which the user was admitted. So a later admission, which may have asked another
// system, is never overruled by an earlier answer.
type standingKey struct {
	key
	admitted wire.Permission
}

func standingKeyOf(session string, g *wire.Grant) standingKey {
	return standingKey{key{session, g.GetIdentity(), sha256.Sum256(g.GetClaims())}, g.GetLogin().GetPermission()}
}

// standingAnswers keeps the answers for admitted users while they are used. A lost answer only costs a run of the hook. The
// zero value is ready to use.
type standingAnswers struct {
	mu            sync.Mutex
	since         time.Duration
	recent, older map[standingKey]Answer
}

// advance begins a new generation if the present one is old or full. c.mu is held.
func (c *standingAnswers) advance(now time.Duration) {
	if c.recent == nil || now-c.since >= standingLife || len(c.recent) >= answersMax/2 {
		c.since, c.older, c.recent = now, c.recent, map[standingKey]Answer{}
	}
}

func (c *standingAnswers) get(now time.Duration, k standingKey) Answer {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance(now)
	a, ok := c.recent[k]
	if !ok {
		if a, ok = c.older[k]; ok {
			c.recent[k] = a
		}
	}
	return a
}

// put keeps an answer, unless it takes something away: the user is then admitted anew, or not at all.
func (c *standingAnswers) put(now time.Duration, k standingKey, a Answer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advance(now)
	delete(c.older, k)
	if a.Login.GetPermission() >= max(k.admitted, wire.Permission_PERMISSION_LISTEN) {
		c.recent[k] = a
	} else {
		delete(c.recent, k)
	}
}
