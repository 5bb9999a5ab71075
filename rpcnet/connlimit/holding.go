package connlimit

import (
	"container/list"
	"context"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// slackBytes is how far a holding's size may differ from what its pool has counted. It keeps small frames from taking
// the Budget's mutex.
const slackBytes = 8 << 10

// holder is whose a holding is. The user is empty for unauthenticated and for anonymous clients.
type holder struct{ address, user string }

// Holding is the part of a Budget that one connection, stream or request holds until Release. Its methods are safe for
// concurrent use, and never call its function for eviction on the caller's goroutine. A nil Holding counts nothing.
type Holding struct {
	budget  *Budget
	parent  *Holding // the connection of a stream or request
	hasFile bool
	evict   func()

	bytes atomic.Int64
	// These are written under Budget.mu.
	counted atomic.Int64         // the value of bytes that the pool has counted
	pool    atomic.Pointer[pool] // nil if the holding is exempt or released, and while it moves
	// isCounted is false if the holding is exempt or released. Unlike pool, it does not change during a move between
	// pools, so it may be read without Budget.mu.
	isCounted atomic.Bool

	// Budget.mu guards the rest.
	holder
	isEvicted, isReleased     bool
	since                     time.Duration // when it has entered its pool
	inPool, inUser, inAddress *list.Element
}

// AddPart returns the holding of a stream or request of the connection h, in the same pool. evict is as in Conn. AddPart
// reports false if there is no space.
func (h *Holding) AddPart(bytes int, evict func()) (part *Holding, ok bool) {
	if h == nil {
		return nil, true
	}
	part = &Holding{budget: h.budget, parent: h, evict: evict}
	part.bytes.Store(int64(bytes))
	if !h.IsCounted() {
		return part, true
	}
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	p := h.pool.Load()
	if p == nil {
		return part, true
	}
	return part, !h.isEvicted && part.moveTo(p, h.holder, p.limits.Bytes)
}

// Grow adds bytes to the holding, or takes them away if they are negative. If its pool is then too full, some holding
// is evicted, which may be h.
func (h *Holding) Grow(bytes int) {
	if h == nil || bytes == 0 {
		return
	}
	uncounted := h.bytes.Add(int64(bytes)) - h.counted.Load()
	if max(uncounted, -uncounted) < slackBytes || !h.IsCounted() {
		return
	}
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	p := h.pool.Load()
	if p == nil {
		return
	}
	p.recount(h)
	now := h.budget.clock.Now()
	if bytes > 0 && !h.isEvicted && !p.evictFor(h.holder, 0, p.limits.Bytes, now) && !h.isEvicted {
		p.evict(h, now)
	}
}

// SetAddress records the proven address of a connection. It reports false if there is no space, and h must then be released.
func (h *Holding) SetAddress(address string) bool {
	b := h.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	p := h.pool.Load()
	if p == nil || h.isEvicted || h.address == address {
		return !h.isEvicted
	}
	p.remove(h)
	return h.moveTo(p, holder{address, h.user}, p.limits.Bytes)
}

// CountAsUnauthenticated counts h as unauthenticated at an address, for a request that a trusted proxy forwards. It
// fails like SetAddress.
func (h *Holding) CountAsUnauthenticated(address string) bool {
	if h == nil {
		return true
	}
	b := h.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if !h.isEvicted {
		h.leavePool()
	}
	return h.moveTo(&b.unauthenticated, holder{address: address}, b.unauthenticated.limits.Bytes)
}

// LogIn moves h to the pool of users, and its connection too if that is unauthenticated. A nil grant stands for an anonymous
// client, and a grant with the permission internal makes both exempt. LogIn reports false if there is no space.
func (h *Holding) LogIn(g *wire.Grant) bool {
	if h == nil {
		return true
	}
	if g.GetAllowed() == wire.Permission_PERMISSION_INTERNAL {
		h.Exempt()
		return true
	}
	b := h.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	who := holder{address: h.address, user: g.GetIdentity()}
	if len(g.GetAddress()) > 0 { // the client's own, also if another node relays it
		who.address = addressOfGrant(g.GetAddress())
	}
	limit := b.users.newcomerBytesMax()
	if h.parent.IsUnauthenticated() && !h.parent.moveTo(&b.users, who, limit) {
		return false
	}
	if h.parent != nil && h.parent.pool.Load() == &b.users {
		limit = b.users.limits.Bytes
	}
	return h.moveTo(&b.users, who, limit)
}

// Exempt stops counting h, and its connection too if that is unauthenticated. It is for back ends and nodes, which have limits
// of their own.
func (h *Holding) Exempt() {
	if !h.IsCounted() {
		return
	}
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	h.stopCounting()
	if h.parent.IsUnauthenticated() {
		h.parent.stopCounting()
	}
}

// Release gives back all that h holds. It may be called repeatedly.
func (h *Holding) Release() {
	if h == nil {
		return
	}
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	h.isReleased = true
	h.stopCounting()
}

// IsUnauthenticated reports whether h is in the unauthenticated pool.
func (h *Holding) IsUnauthenticated() bool {
	return h != nil && h.pool.Load() == &h.budget.unauthenticated
}

// IsCounted reports whether h is in any pool.
func (h *Holding) IsCounted() bool { return h != nil && h.isCounted.Load() }

// moveTo puts h into a pool, if that then holds at most limit bytes. Otherwise it reports false. Budget.mu is held.
func (h *Holding) moveTo(p *pool, who holder, limit int) bool {
	switch {
	case h.isEvicted || h.isReleased:
		return false
	case h.pool.Load() == p && h.holder == who:
		return true
	}
	now := h.budget.clock.Now()
	if !p.evictFor(who, p.weightOf(h, h.bytes.Load()), limit, now) {
		p.recordShed(who, now)
		return false
	}
	if h.isEvicted { // it has made space for itself
		return false
	}
	h.leavePool()
	h.holder = who
	h.since = now
	p.add(h)
	h.isCounted.Store(true)
	return true
}

// leavePool takes h out of its pool, if it has one. Budget.mu is held.
func (h *Holding) leavePool() {
	if p := h.pool.Load(); p != nil {
		p.remove(h)
	}
}

// stopCounting takes h out of its pool because h is exempt or released. Budget.mu is held.
func (h *Holding) stopCounting() {
	h.leavePool()
	h.isCounted.Store(false)
}

// Gauge is the size of one buffer within a Holding. The zero value is empty. It is not safe for concurrent use.
type Gauge struct{ bytes int }

// Set records that the buffer now has a size. h must be the same in each call.
func (g *Gauge) Set(h *Holding, bytes int) {
	h.Grow(bytes - g.bytes)
	g.bytes = bytes
}

type contextKey struct{}

// NewContext returns a context that carries the holding of a request.
func NewContext(ctx context.Context, h *Holding) context.Context {
	return context.WithValue(ctx, contextKey{}, h)
}

// FromContext returns the holding that NewContext has stored, or nil.
func FromContext(ctx context.Context) *Holding {
	h, _ := ctx.Value(contextKey{}).(*Holding)
	return h
}
