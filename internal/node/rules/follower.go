package rules

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/node/admission"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/auth"
)

// Follower applies the rules in a node's replica. Each call uses the latest rules. It is safe for concurrent use.
type Follower struct {
	ctx    context.Context // ends the fetches of keys
	source func() *wire.AccessRules
	log    *slog.Logger

	mu   sync.Mutex // held while last is replaced
	last atomic.Pointer[parsed]
}

// parsed is one version of the rules.
type parsed struct {
	from    *wire.AccessRules
	origins []string
	proxies admission.Proxies
	login   login
}

type authorizeFunc = func(context.Context, auth.Request) (handlers.Identity, error)

// login checks JSON Web Tokens. It outlasts a change of other rules, because its issuer may be down then.
type login struct {
	config auth.JWT
	open   func() (authorizeFunc, error) // its first call may fetch the keys
	close  func()
}

// NewFollower returns a Follower of the rules that source returns.
func NewFollower(ctx context.Context, source func() *wire.AccessRules, log *slog.Logger) *Follower {
	f := &Follower{ctx: ctx, source: source, log: log}
	f.last.Store(&parsed{login: login{close: func() {}}})
	return f
}

func (f *Follower) current() *parsed {
	if last := f.last.Load(); last.from == f.source() {
		return last
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	next := &parsed{from: f.source(), login: f.last.Load().login}
	get := func(name string) string {
		if value := next.from.Find(name).GetValue(); value != none {
			return value
		}
		return ""
	}
	next.origins = splitList(get(wire.RuleWebOrigins))
	next.proxies, _ = admission.ParseProxies(splitList(get(wire.RuleTrustedProxies))) // Check has accepted them
	config := auth.JWT{
		Keys: get(wire.RuleAuth), Issuer: get(wire.RuleIssuer), Audience: get(wire.RuleAudience), UserClaim: get(wire.RuleUserClaim),
		Log: f.log,
	}
	if config != next.login.config {
		next.login.close()
		ctx, cancel := context.WithCancel(f.ctx)
		next.login = login{config, sync.OnceValues(func() (authorizeFunc, error) { return config.Authorize(ctx) }), cancel}
	}
	f.last.Store(next)
	return next
}

// Origins returns the patterns of the web origins whose pages may connect.
func (f *Follower) Origins() []string { return f.current().origins }

// Proxies returns the trusted proxies.
func (f *Follower) Proxies() admission.Proxies { return f.current().proxies }

// FetchKeys fetches the issuer's keys, if there is an issuer, so that the first client need not wait for them.
func (f *Follower) FetchKeys() {
	if l := f.current().login; NamesKeys(l.config.Keys) {
		_, _ = l.open() // Authorize reports the error
	}
}

// Authorize decides about a client that has no open token.
func (f *Follower) Authorize(ctx context.Context, r auth.Request) (handlers.Identity, error) {
	switch l := f.current().login; {
	case NamesKeys(l.config.Keys):
		authorize, err := l.open()
		if err != nil {
			return handlers.Identity{}, err
		}
		return authorize(ctx, r)
	case l.config.Keys == authAnyone || r.Resume:
		return handlers.Identity{}, nil
	}
	return handlers.Identity{}, wire.Errorf(
		wire.Code_NOT_AUTHORISED,
		"an open token is needed to open a session here: the back end gets one for you with `baton token create --role open` or the admin API",
	)
}
