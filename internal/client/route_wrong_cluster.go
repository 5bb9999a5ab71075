package client

import (
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// strangerSilences is for how many response timeouts all known nodes must
	// have responded for another cluster before an attached session ends. An
	// address may return to the session's cluster.
	strangerSilences = 3
	// balancerSilences replaces strangerSilences if the client reaches nodes only
	// through a load balancer, which may pick a wrong node for a while.
	balancerSilences = 30
	// expiredAfter is how long after its TTL a session that no client could attach to
	// has certainly expired.
	expiredAfter = 5 * time.Minute
)

// strangers are the addresses that answered for another cluster since a node of
// the session's own cluster last responded: the cluster may have been restored
// from a backup, or replaced by an empty one. One such node, or several, prove
// nothing, as the others may be out of this client's reach.
type strangers struct {
	addrs []string
	since time.Duration
}

// isStranger reports whether err shows that a node belongs to another cluster.
func isStranger(err error) bool {
	var authority x509.UnknownAuthorityError
	return wire.CodeOf(err) == wire.Code_WRONG_CLUSTER || errors.As(err, &authority)
}

// clusterID returns the id of the session's cluster, or the client's before it is attached.
func (c *core) clusterID() []byte {
	if len(c.cluster) > 0 {
		return c.cluster
	}
	return c.cfg.cluster()
}

// handleRestoredCluster handles a refusal by a node of a cluster that was
// restored or recovered from the session's cluster. If no other node accepts
// the client for a while, the former cluster is gone. A session that was
// attached then ends, because writes that it saw may be lost. A session that is
// being opened or resumed continues at the new cluster.
func (c *core) handleRestoredCluster(now time.Duration, r *route, cluster []byte, err error) {
	if c.serving != nil || r.relay && !c.cfg.relay || now-c.goneAt < strangerSilences*c.cfg.silence {
		c.failUnanswered(now, err)
		return
	}
	c.cfg.adoptCluster(cluster)
	c.act(action{kind: actGreet, addr: r.addr}) // for its list of nodes
	if c.attached {
		c.end(wire.Errorf(wire.Code_WRONG_CLUSTER, "the cluster was restored from a backup, or recovered after a loss, and the latest writes may be missing: resume the session to continue with its restored state, or open a new one"))
		return
	}
	c.lookup.instead = r.addr
	c.failAttempt(now, err, 0, true)
}

// resetStrangers forgets the strangers if f can only come from the session's cluster.
func (c *core) resetStrangers(f *wire.ServerFrame) {
	if len(c.strangers.addrs) == 0 {
		return
	}
	switch f.GetBye().GetCode() {
	case wire.Code_WRONG_CLUSTER, wire.Code_TOKEN_WRONG_CLUSTER:
	default:
		c.strangers = strangers{}
	}
}

// checkReplaced handles a refusal by a node of another cluster. It returns the
// error that ends the session, or nil if the session's cluster may still exist.
func (c *core) checkReplaced(now time.Duration, r *route, err error) error {
	if !isStranger(err) || r.relay && !c.cfg.relay {
		return nil // through a relay, the error may come from the node behind it
	}
	s := &c.strangers
	if len(s.addrs) == 0 {
		s.since = now
	}
	if !slices.Contains(s.addrs, r.addr) {
		s.addrs = append(s.addrs, r.addr)
	}
	long := strangerSilences * c.cfg.silence
	if c.cfg.relay {
		long = balancerSilences * c.cfg.silence
	}
	expired := c.ttl > 0 && now-c.goneAt > c.ttl+expiredAfter
	if c.serving != nil || now-s.since < long || c.book.hasOthers(s.addrs, c.cfg.relay) && !expired {
		return nil
	}
	return wire.Errorf(wire.CodeOf(err), "the nodes at %v belong to another cluster now, which was restored or begun there; dial it and resume the session, or open a new one (%v)", s.addrs, err)
}
