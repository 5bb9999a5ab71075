package accessrules

import (
	"context"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/auth"
	"github.com/baton-cluster/baton/worker/admission"
)

// Follower applies the rules in a node's replica. Each call uses the latest rules. It is safe for concurrent use.
type Follower struct {
	ctx    context.Context // ends the fetches of keys
	source func() *wire.AccessRules
	// keyCache is the file that keeps the issuer's keys for a restart.
	keyCache string
	log      *slog.Logger

	mu   sync.Mutex // held while last is replaced
	last atomic.Pointer[parsed]
}

// parsed is one version of the rules.
type parsed struct {
	from    *wire.AccessRules
	origins []string
	proxies admission.Proxies
	login   *login
}

type authorizeFunc = func(context.Context, auth.Request) (handlers.Identity, error)

// login checks JSON Web Tokens. It outlasts a change of other rules, because its issuer may be down then.
type login struct {
	loginRules
	open      func() (authorizeFunc, error) // it waits for the first fetch of the keys
	close     func()
	problem   atomic.Pointer[error] // of the last fetch
	lacksKeys atomic.Bool
	isFirst   bool // its rules were in force when the node started
}

type loginRules struct{ keys, issuer, audience, userClaim string }

func (f *Follower) startLogin(r loginRules) *login {
	ctx, cancel := context.WithCancel(f.ctx)
	l := &login{loginRules: r, close: cancel}
	config := auth.JWT{Keys: r.keys, Issuer: r.issuer, Audience: r.audience, UserClaim: r.userClaim, Log: f.log}
	config.CacheFile = f.keyCache
	config.OnFetch = func(hasKeys bool, err error) {
		l.problem.Store(&err)
		l.lacksKeys.Store(!hasKeys)
	}
	l.open = sync.OnceValues(func() (authorizeFunc, error) { return config.Authorize(ctx) })
	if NamesKeys(r.keys) {
		go func() { _, _ = l.open() }() // Authorize reports the error
	}
	return l
}

// NewFollower returns a Follower of the rules that source returns. It keeps the issuer's last keys in the file keyCache.
func NewFollower(ctx context.Context, source func() *wire.AccessRules, keyCache string, log *slog.Logger) *Follower {
	f := &Follower{ctx: ctx, source: source, keyCache: keyCache, log: log}
	f.last.Store(&parsed{login: f.startLogin(loginRules{})})
	f.current().login.isFirst = true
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
	r := loginRules{get(wire.RuleAuth), get(wire.RuleIssuer), get(wire.RuleAudience), get(wire.RuleUserClaim)}
	if r != next.login.loginRules {
		next.login.close()
		if former := next.login.keys; former != "" && former != r.keys {
			_ = os.Remove(f.keyCache) // the keys must not return with the former URL
		}
		next.login = f.startLogin(r)
	}
	f.last.Store(next)
	return next
}

// Origins returns the patterns of the web origins whose pages may connect.
func (f *Follower) Origins() []string { return f.current().origins }

// Proxies returns the trusted proxies.
func (f *Follower) Proxies() admission.Proxies { return f.current().proxies }

// Update begins to fetch the keys of a new issuer. It does not block.
func (f *Follower) Update() { f.current() }

// KeysProblem returns why the last fetch of the issuer's keys has failed, or "".
func (f *Follower) KeysProblem() string {
	if err := f.current().login.problem.Load(); err != nil && *err != nil {
		return (*err).Error()
	}
	return ""
}

// LacksKeys reports whether the node has no key of the issuer, so that all logins fail. sinceStart is false if the rules have
// changed since the node's start.
func (f *Follower) LacksKeys() (lacks, sinceStart bool) {
	l := f.current().login
	return l.lacksKeys.Load(), l.isFirst
}

// FetchKeys waits for the first fetch of the issuer's keys, if there is an issuer.
func (f *Follower) FetchKeys() {
	if l := f.current().login; NamesKeys(l.keys) {
		_, _ = l.open() // Authorize reports the error
	}
}

// Authorize decides about a client that has no open token.
func (f *Follower) Authorize(ctx context.Context, r auth.Request) (handlers.Identity, error) {
	switch l := f.current().login; {
	case NamesKeys(l.keys):
		authorize, err := l.open()
		if err != nil {
			return handlers.Identity{}, err
		}
		return authorize(ctx, r)
	case l.keys == authAnyone || r.Resume:
		return handlers.Identity{}, nil
	}
	return handlers.Identity{}, wire.Errorf(
		wire.Code_NOT_AUTHORISED,
		"an open token is needed to open a session here: the back end gets one for you with `baton token create --role open` or the admin API",
	)
}
