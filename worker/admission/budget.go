package admission

import (
	"sync"

	"github.com/baton-cluster/baton/internal/wire"
)

// Usage is a number of requests, streams or connections, and the bytes of memory that they hold.
type Usage struct{ Count, Bytes int }

func (u Usage) plus(v Usage) Usage { return Usage{u.Count + v.Count, u.Bytes + v.Bytes} }

// times returns a fraction of u, rounded up.
func (u Usage) times(n, d int) Usage { return Usage{(u.Count*n + d - 1) / d, (u.Bytes*n + d - 1) / d} }

func (u Usage) exceeds(limit Usage) bool { return u.Count > limit.Count || u.Bytes > limit.Bytes }

// Limits bounds the usage of one API token, of one user or address, of all users and addresses, and of all callers.
// Pages cannot exhaust the budget of back ends.
type Limits struct{ Token, Page, Pages, All Usage }

// Halved returns half of each limit.
func (l Limits) Halved() Limits {
	return Limits{l.Token.times(1, 2), l.Page.times(1, 2), l.Pages.times(1, 2), l.All.times(1, 2)}
}

// Budget divides a resource of a node among its callers. The last eighth of a common limit is kept for callers that use
// at most a sixteenth of their own, so that a few callers at their limits shut out nobody. It is safe for concurrent use.
type Budget struct {
	Limits Limits

	mu         sync.Mutex
	of         map[wire.CallerKey]Usage
	pages, all Usage
}

var (
	errShareFull  = wire.Errorf(wire.Code_TOO_MANY, "this caller has too many requests or bytes pending at this node: retry later")
	errBudgetFull = wire.Errorf(wire.Code_OVERLOADED, "this node has too many requests pending: retry at another node")
)

// Reserve is Caller.Reserve for a use that outlives the caller's request. Release must follow.
func (b *Budget) Reserve(who wire.CallerKey, u Usage) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	share, pages, all, page := b.Limits.Token, b.Limits.Pages, b.Limits.All, who.Kind != wire.CallerToken
	if page {
		share = b.Limits.Page
	}
	own := b.of[who].plus(u)
	if own.exceeds(share.times(1, 16)) {
		pages, all = pages.times(7, 8), all.times(7, 8)
	}
	switch {
	case own.exceeds(share):
		return errShareFull
	case b.all.plus(u).exceeds(all), page && b.pages.plus(u).exceeds(pages):
		return errBudgetFull
	}
	b.addLocked(who, u)
	return nil
}

// Release returns what Reserve has taken.
func (b *Budget) Release(who wire.CallerKey, u Usage) { b.add(who, Usage{-u.Count, -u.Bytes}) }

func (b *Budget) add(who wire.CallerKey, u Usage) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(who, u)
}

func (b *Budget) addLocked(who wire.CallerKey, u Usage) {
	if b.of == nil {
		b.of = map[wire.CallerKey]Usage{}
	}
	if sum := b.of[who].plus(u); sum == (Usage{}) {
		delete(b.of, who)
	} else {
		b.of[who] = sum
	}
	b.all = b.all.plus(u)
	if who.Kind != wire.CallerToken {
		b.pages = b.pages.plus(u)
	}
}

// Count returns the number of requests, streams or connections in the budget.
func (b *Budget) Count() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.all.Count
}
