package admission

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Listen records that the caller follows its session without being a member, until it leaves. It fails with
// QUOTA_EXCEEDED if the user has as many listeners at this node as she may have sessions. The
// streams of one client instance count once; instance is nil for an event stream.
func (c *Caller) Listen(instance []byte) error {
	g := c.gate
	c.listener = &listener{session: c.Session, identity: c.Grant.GetIdentity(), instance: string(instance)}
	if len(instance) == 0 {
		c.listener.stream = c
	}
	g.mu.Lock()
	count := g.listeners.add(c)
	g.mu.Unlock()
	var limit uint64
	g.cfg.View(func(st *state.Reader) { limit = st.Cluster().GetIdentityQuota().GetSessions() })
	if c.listener.identity != "" && limit > 0 && uint64(count) > limit {
		g.refusals[c.account.key.Kind].Add(1)
		return wire.Errorf(wire.Code_QUOTA_EXCEEDED, "this user has as many listeners as its quota of sessions: end some first")
	}
	return nil
}

// listener identifies a client instance in a session, or an event stream.
type listener struct {
	session, identity, instance string
	stream                      *Caller
}

// listeners counts the listeners of a node. CallerGate.mu guards it.
type listeners struct {
	streams    counts[listener]
	byIdentity counts[string]
}

// add returns the number of listeners of the caller's identity, including the caller.
func (ls *listeners) add(c *Caller) int {
	l := c.listener
	if ls.streams.add(*l, 1) == 1 {
		ls.byIdentity.add(l.identity, 1)
	}
	return ls.byIdentity[l.identity]
}

func (ls *listeners) remove(c *Caller) {
	if ls.streams.add(*c.listener, -1) == 0 {
		ls.byIdentity.add(c.listener.identity, -1)
	}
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
