package client

import (
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// wrongClusterTimeouts is for how many response timeouts all known nodes must
	// have responded for another cluster before an attached session ends. An
	// address may return to the session's cluster.
	wrongClusterTimeouts = 3
	// balancerTimeouts replaces wrongClusterTimeouts if the client reaches nodes only
	// through a load balancer, which may pick a wrong node for a while.
	balancerTimeouts = 30
	// expiredAfter is how long after its TTL a session that no client could attach to
	// has certainly expired.
	expiredAfter = 5 * time.Minute
)

// foreignNodes are the addresses that answered for another cluster since a node of
// the session's own cluster last responded: the cluster may have been restored
// from a backup, or replaced by an empty one. One such node, or several, prove
// nothing, as the others may be out of this client's reach.
type foreignNodes struct {
	addrs []string
	since time.Duration
}

// isForeignNode reports whether err shows that a node belongs to another cluster.
func isForeignNode(err error) bool {
	var authority x509.UnknownAuthorityError
	return wire.CodeOf(err) == wire.Code_WRONG_CLUSTER || errors.As(err, &authority)
}

// clusterID returns the id of the session's cluster, or the client's before it is attached.
func (m *sessionMachine) clusterID() []byte {
	if len(m.cluster) > 0 {
		return m.cluster
	}
	return m.cfg.cluster()
}

// handleRestoredCluster handles a refusal by a node of a cluster that was
// restored or recovered from the session's cluster. If no other node accepts
// the client for a while, the former cluster is gone. A session that was
// attached then ends, because writes that it saw may be lost. A session that is
// being opened or resumed continues at the new cluster.
func (m *sessionMachine) handleRestoredCluster(now time.Duration, r *route, cluster []byte, err error) {
	if m.serving != nil || r.relay && !m.cfg.relay || now-m.lookup.since < wrongClusterTimeouts*m.cfg.responseTimeout {
		m.failUnanswered(now, err)
		return
	}
	m.cfg.adoptCluster(cluster)
	m.out.add(action{kind: actHello, addr: r.addr}) // for its list of nodes
	if m.state.wasAttached() {
		m.end(
			wire.Errorf(
				wire.Code_WRONG_CLUSTER,
				"the cluster was restored from a backup, or recovered after a loss, and the latest writes may be missing: resume the session to continue with its restored state, or open a new one",
			),
		)
		return
	}
	m.lookup.instead = r.addr
	m.failAttempt(now, err, 0, true)
}

// resetForeignNodes forgets the nodes of other clusters if f can only come from the session's cluster.
func (m *sessionMachine) resetForeignNodes(f *wire.ServerFrame) {
	if len(m.foreignNodes.addrs) == 0 {
		return
	}
	switch f.GetBye().GetCode() {
	case wire.Code_WRONG_CLUSTER, wire.Code_TOKEN_WRONG_CLUSTER:
	default:
		m.foreignNodes = foreignNodes{}
	}
}

// failAttemptOrSession handles an attempt that failed with err. It ends the session if err
// completes the evidence that the session's cluster was replaced.
func (m *sessionMachine) failAttemptOrSession(now time.Duration, r *route, err error) {
	if !isForeignNode(err) || r.relay && !m.cfg.relay { // through a relay, the error may come from the node behind it
		m.failUnanswered(now, err)
		return
	}
	s := &m.foreignNodes
	if len(s.addrs) == 0 {
		s.since = now
	}
	if !slices.Contains(s.addrs, r.addr) {
		s.addrs = append(s.addrs, r.addr)
	}
	long := wrongClusterTimeouts * m.cfg.responseTimeout
	if m.cfg.relay {
		long = balancerTimeouts * m.cfg.responseTimeout
	}
	expired := m.ttl > 0 && now-m.lookup.since > m.ttl+expiredAfter
	if m.serving != nil || now-s.since < long || m.book.hasOthers(s.addrs, m.cfg.relay) && !expired {
		m.failUnanswered(now, err)
		return
	}
	m.end(
		wire.Errorf(
			wire.CodeOf(err),
			"the nodes at %v belong to another cluster now, which was restored or begun there; dial it and resume the session, or open a new one (%v)",
			s.addrs,
			err,
		),
	)
}
