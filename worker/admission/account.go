package admission

import (
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// listedFor is how long a caller is listed after a request.
	listedFor = time.Minute
	// usesMax bounds the sessions for which a caller is listed because of past requests.
	usesMax = 8
)

// account holds what the callers with one key share. CallerGate.mu guards it.
type account struct {
	key     wire.CallerKey
	callers int
	limiter *limiter
	warning rate.Sometimes
	turns   chan struct{} // see Caller.TakeTurn

	// These describe only the callers that do not attach.
	lasting  map[*Caller]struct{}
	uses     []use // one for each session, the latest last
	issuedUS int64 // of the newest credentials
}

// use is the latest request of an account in a session.
type use struct {
	Credentials
	at time.Duration
}

func (a *account) recordUse(who *Credentials, now time.Duration) {
	if i := slices.IndexFunc(a.uses, func(u use) bool { return u.Session == who.Session }); i >= 0 {
		a.uses = slices.Delete(a.uses, i, i+1)
	} else if len(a.uses) == usesMax {
		a.uses = slices.Delete(a.uses, 0, 1)
	}
	a.uses, a.issuedUS = append(a.uses, use{*who, now}), max(a.issuedUS, who.Grant.GetIssuedUs())
}

// isIdle reports whether a new account would do as well. Credentials from an issuer whose clock is ahead are remembered
// until a revocation by this node's clock covers them.
func (a *account) isIdle(now time.Duration, wallUS int64) bool {
	isListed := len(a.uses) > 0 && now-a.uses[len(a.uses)-1].at <= listedFor
	if a.callers != 0 || a.issuedUS > wallUS || isListed {
		return false
	}
	return a.limiter == nil || (a.limiter.work.isPaid(now) && a.limiter.alarms.isPaid(now))
}

// Listed is a caller that does not attach.
type Listed struct {
	Credentials
	// Idle is the time since its last request, or 0 if it has an event stream or a connection.
	Idle time.Duration
}

// List returns the callers that do not attach: those with an event stream or a connection, and those with a request in
// the last minute. issuedUS is the time of issue of their newest credentials, even if those have been used earlier. An
// empty session or identity stands for all.
func (g *CallerGate) List(session, identity string) (list []Listed, issuedUS int64) {
	now := g.cfg.Clock.Now()
	g.forEachAccount(identity, func(a *account) {
		before, lasts := len(list), map[string]bool{}
		for c := range a.lasting {
			lasts[c.Session] = true
			if session == "" || c.Session == session {
				list = append(list, Listed{Credentials: c.Credentials})
			}
		}
		for _, u := range a.uses {
			isSelected := session == "" || u.Session == session
			if isSelected && now-u.at <= listedFor && !lasts[u.Session] {
				list = append(list, Listed{u.Credentials, max(now-u.at, 1)})
			}
		}
		if identity != "" || len(list) > before {
			issuedUS = max(issuedUS, a.issuedUS)
		}
	})
	return list, issuedUS
}

// Forget removes the past requests of users from the list, once their access has been revoked. Its arguments are those
// of List.
func (g *CallerGate) Forget(session, identity string) {
	g.forEachAccount(identity, func(a *account) {
		a.uses = slices.DeleteFunc(a.uses, func(u use) bool { return u.Token == nil && (session == "" || u.Session == session) })
	})
}

func (g *CallerGate) forEachAccount(identity string, fn func(*account)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if identity == "" {
		for _, a := range g.accounts {
			fn(a)
		}
	} else if a := g.accounts[wire.CallerKey{Kind: wire.CallerUser, Name: identity}]; a != nil {
		fn(a)
	}
}
