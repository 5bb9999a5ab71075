package admission

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The replicated state counts the sessions and bytes of each caller. Each node counts opens and listeners by itself, so
// that their refusal costs no log entry.

// CountOpen counts an open or a resume by a user or from an address, and fails with QUOTA_EXCEEDED if there have been too
// many in the current second.
func (g *CallerGate) CountOpen(key wire.CallerKey) error {
	var quota, ofAddress *wire.Quota
	g.cfg.View(func(st *store.Reader) { quota, ofAddress = st.Quotas() })
	if key.Kind == wire.CallerAddress {
		quota = ofAddress
	}
	if g.opens.exceeds(g.cfg.Clock.Now(), key, quota.GetOpens()) {
		g.refusals[key.Kind].Add(1)
		return wire.Errorf(
			wire.Code_QUOTA_EXCEEDED,
			"this %v has opened or resumed too many sessions within a second: retry later",
			key.Kind,
		)
	}
	return nil
}

// openCounter counts the opens and resumes of sessions in the current second.
type openCounter struct {
	mu     sync.Mutex
	second int64
	counts map[wire.CallerKey]uint64
}

// exceeds increments the count for key, and reports whether it is above max. If max is 0 there is no limit, and nothing
// is counted.
func (o *openCounter) exceeds(now time.Duration, key wire.CallerKey, max uint64) bool {
	if max == 0 {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if second := int64(now / time.Second); second != o.second || o.counts == nil {
		o.second, o.counts = second, map[wire.CallerKey]uint64{}
	}
	o.counts[key]++
	return o.counts[key] > max
}

// Listen records that the caller follows its session without being a member, until it leaves. It fails with
// QUOTA_EXCEEDED if the user or the address has as many listeners as it may have sessions. The
// streams of one client instance count once; instance is nil for an event stream.
func (c *Caller) Listen(instance []byte) error {
	g := c.gate
	c.listener = &listener{
		session:  c.Session,
		identity: c.Grant.GetIdentity(),
		address:  string(c.Grant.GetAddress()),
		instance: string(instance),
	}
	if len(instance) == 0 {
		c.listener.stream = c
	}
	g.mu.Lock()
	ofIdentity, ofAddress := g.listeners.add(c)
	g.mu.Unlock()
	var ok bool
	g.cfg.View(func(st *store.Reader) {
		ok = st.QuotaAllowsListener(c.Grant.GetIdentity(), c.Grant.GetAddress(), ofIdentity-1, ofAddress-1)
	})
	if !ok {
		g.refusals[c.account.key.Kind].Add(1)
		return wire.Errorf(
			wire.Code_QUOTA_EXCEEDED,
			"this user, or this address, has as many listeners as its quota of sessions: end some first",
		)
	}
	return nil
}

// listener identifies a client instance in a session, or an event stream.
type listener struct {
	session, identity, address, instance string
	stream                               *Caller
}

// listeners counts the listeners of a node. CallerGate.mu guards it.
type listeners struct {
	streams               counts[listener]
	byIdentity, byAddress counts[string]
}

// add returns the numbers of listeners of the caller's identity and address, including the caller.
func (ls *listeners) add(c *Caller) (ofIdentity, ofAddress int) {
	l := c.listener
	if ls.streams.add(*l, 1) == 1 {
		ls.adjust(l, 1)
	}
	return ls.byIdentity[l.identity], ls.byAddress[l.address]
}

func (ls *listeners) remove(c *Caller) {
	if ls.streams.add(*c.listener, -1) == 0 {
		ls.adjust(c.listener, -1)
	}
}

func (ls *listeners) adjust(l *listener, n int) {
	ls.byIdentity.add(l.identity, n)
	ls.byAddress.add(l.address, n)
}

// counts holds no zeros.
type counts[K comparable] map[K]int

// add adds n to the count of key, and returns the sum.
func (c *counts[K]) add(key K, n int) int {
	if *c == nil {
		*c = counts[K]{}
	}
	sum := (*c)[key] + n
	(*c)[key] = sum
	if sum == 0 {
		delete(*c, key)
	}
	return sum
}
