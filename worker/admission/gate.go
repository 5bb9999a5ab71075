// Package admission applies the same rules to every caller of a node, whichever port it comes through (P9). A port
// checks the credentials, and passes the result to [CallerGate.Admit]. Whatever the caller then uses is charged to the
// returned [Caller]: work, memory, requests and listeners. The gate remembers who has used which session, so that
// lists and revocations also cover the callers that do not attach. The package is not a stable API.
package admission

import (
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Port is the way in which a caller has reached the node.
type Port string

// The ports.
const (
	QUIC      Port = "quic"
	WebSocket Port = "websocket"
	HTTP      Port = "http"
	App       Port = "app"
	Dashboard Port = "dashboard"
)

// attaches reports whether the owners of their sessions know the port's callers.
func (p Port) attaches() bool { return p == QUIC || p == WebSocket }

// Config of a CallerGate. All fields but Tuning are required.
type Config struct {
	// UserRate is the work that a user, or the anonymous pages of one address, may cause in a second. If it is not
	// positive, there is no limit.
	UserRate int64
	// Tuning overrides UserRate for the callers that are admitted from then on.
	Tuning wire.TuningSource
	View   func(func(*state.Reader))
	Clock  env.Clock
	// Wall is the clock with which the times in credentials are compared.
	Wall func() time.Time
	Log  *slog.Logger
}

// CallerGate holds the callers of one node. It is safe for concurrent use.
type CallerGate struct {
	cfg      Config
	delayed  atomic.Int64 // nanoseconds
	refusals [wire.CallerKinds]atomic.Uint64

	mu        sync.Mutex
	accounts  map[wire.CallerKey]*account
	sweepAt   int // idle accounts are removed when there are this many
	listeners listeners
}

// NewCallerGate returns a CallerGate without callers.
func NewCallerGate(cfg Config) *CallerGate {
	return &CallerGate{cfg: cfg, accounts: map[wire.CallerKey]*account{}}
}

// Credentials describe a caller whose credentials a port has accepted. Either Token or Grant is set.
type Credentials struct {
	Port  Port
	Token *wire.APIToken
	// Grant is that of a user or an anonymous client. Its identity, address and times must not change.
	Grant *wire.Grant
	// Session is the session that the caller uses, if any, and Permission what it may do there.
	Session    string
	Permission wire.Permission
}

// Key returns the key of the caller's account.
func (c *Credentials) Key() wire.CallerKey {
	if c.Token != nil {
		return c.Token.Key()
	}
	return c.Grant.Key()
}

// Admit returns the Caller for one request, stream or connection. The port must call Leave when that has ended.
func (g *CallerGate) Admit(who Credentials) *Caller {
	c, key, now := &Caller{Credentials: who, gate: g}, who.Key(), g.cfg.Clock.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	c.account = g.accountOf(key, now)
	c.account.callers++
	c.limiter = c.account.limiterFor(now, g.rateOf(&who))
	if !who.Port.attaches() {
		c.account.recordUse(&who, now)
	}
	return c
}

// accountOf returns the account with a key, and creates it if necessary. g.mu is held.
func (g *CallerGate) accountOf(key wire.CallerKey, now time.Duration) *account {
	a := g.accounts[key]
	if a == nil {
		g.sweep(now)
		a = &account{key: key, warning: rate.Sometimes{Interval: time.Minute}}
		g.accounts[key] = a
	}
	return a
}

// sweep removes the idle accounts each time that the number of accounts has doubled. g.mu is held.
func (g *CallerGate) sweep(now time.Duration) {
	if len(g.accounts) >= g.sweepAt {
		wallUS := g.cfg.Wall().UnixMicro()
		maps.DeleteFunc(g.accounts, func(_ wire.CallerKey, a *account) bool { return a.isIdle(now, wallUS) })
		g.sweepAt = 2 * len(g.accounts)
	}
}

// Stats counts a node's callers.
type Stats struct {
	// Active counts the callers with a request, stream or connection, and Refusals the requests that were refused because
	// their caller had used up its share, by kind.
	Active, Refusals [wire.CallerKinds]uint64
	// Delayed adds up the delays of callers that were over their rate.
	Delayed time.Duration
}

// Stats returns the current counts.
func (g *CallerGate) Stats() (s Stats) {
	s.Delayed = time.Duration(g.delayed.Load())
	for kind := range g.refusals {
		s.Refusals[kind] = g.refusals[kind].Load()
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for key, a := range g.accounts {
		if a.callers > 0 {
			s.Active[key.Kind]++
		}
	}
	return s
}
