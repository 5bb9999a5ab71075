package httpapi

import (
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// bodyBytesMax bounds the body of a request.
	bodyBytesMax = wire.ValueBytesMax
	// strangerBodyBytesMax bounds a body that is read before its sender is authorized.
	strangerBodyBytesMax = 4 << 10
	// strangerDelayMax bounds the delay of a request without valid credentials.
	strangerDelayMax = 250 * time.Millisecond
	// timeoutDefault and timeoutMax apply to the header Baton-Timeout-Ms.
	timeoutDefault = 15 * time.Second
	timeoutMax     = time.Minute
	// listenLifeDefault and listenLifeMax apply to the life of a listen token.
	listenLifeDefault = 15 * time.Minute
	listenLifeMax     = time.Hour
)

// limits holds the limits that tests change. docs/http.md lists all limits.
type limits struct {
	bodyTime           time.Duration // to receive a request's body
	writeTime          time.Duration // to send a response, or a batch of events
	heartbeat          time.Duration // between the comments of a stream
	strangersPerSecond int           // requests without valid credentials
	pending, streams   budgetLimits
}

var defaultLimits = limits{
	bodyTime: 10 * time.Second, writeTime: 10 * time.Second, heartbeat: 10 * time.Second, strangersPerSecond: 1000,
	pending: budgetLimits{backend: usage{2048, 64 << 20}, page: usage{256, 8 << 20}, pages: usage{8192, 128 << 20}, all: usage{16384, 384 << 20}},
	streams: budgetLimits{backend: usage{8192, 64 << 20}, page: usage{1024, 8 << 20}, pages: usage{24576, 128 << 20}, all: usage{32768, 256 << 20}},
}

func (l *limits) newStrangerLimiter() *rate.Limiter {
	return rate.NewLimiter(rate.Limit(l.strangersPerSecond), l.strangersPerSecond)
}

// usage is a number of requests, and the bytes of their bodies and responses. The bytes of streams are
// those of the views that they hold.
type usage struct{ count, bytes int }

func (u usage) plus(v usage) usage { return usage{u.count + v.count, u.bytes + v.bytes} }

func (u usage) exceeds(limit usage) bool { return u.count > limit.count || u.bytes > limit.bytes }

// budgetLimits bounds the usage of one API token, of one page's credential, of all pages, and of
// all callers. Pages cannot exhaust the budget of back ends.
type budgetLimits struct{ backend, page, pages, all usage }

func (l budgetLimits) halved() budgetLimits {
	half := func(u usage) usage { return usage{(u.count + 1) / 2, u.bytes / 2} }
	return budgetLimits{half(l.backend), half(l.page), half(l.pages), half(l.all)}
}

// account identifies a credential in a budget.
type account struct {
	token, identity  string // the name of an API token, or of a page's user
	session, address string // of a page without an identity
}

// budget counts the requests that run on this node (P9).
type budget struct {
	limits budgetLimits

	mu         sync.Mutex
	of         map[account]usage
	pages, all usage
}

var (
	errAccountFull = wire.Errorf(wire.Code_TOO_MANY, "this credential has too many requests or bytes pending at this node: retry later")
	errNodeFull    = wire.Errorf(wire.Code_OVERLOADED, "this node has too many requests pending: retry at another node")
)

// reserve adds u to an account, or fails if that would exceed a limit.
func (b *budget) reserve(who account, u usage) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	limit, page := b.limits.backend, who.token == ""
	if page {
		limit = b.limits.page
	}
	switch {
	case b.of[who].plus(u).exceeds(limit):
		return errAccountFull
	case b.all.plus(u).exceeds(b.limits.all), page && b.pages.plus(u).exceeds(b.limits.pages):
		return errNodeFull
	}
	b.addLocked(who, u)
	return nil
}

// add adds u, which may be negative, to an account without checking the limits.
func (b *budget) add(who account, u usage) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(who, u)
}

func (b *budget) addLocked(who account, u usage) {
	if b.of == nil {
		b.of = map[account]usage{}
	}
	if sum := b.of[who].plus(u); sum == (usage{}) {
		delete(b.of, who)
	} else {
		b.of[who] = sum
	}
	if b.all = b.all.plus(u); who.token == "" {
		b.pages = b.pages.plus(u)
	}
}

// count returns the number of requests in the budget.
func (b *budget) count() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.all.count
}
