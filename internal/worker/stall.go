package worker

import (
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// progress detects a stalled log. It tracks all proposals of the worker
// together, because without a quorum none of them completes.
type progress struct {
	mu          sync.Mutex
	outstanding int
	since       time.Duration // time of the last result, or of the first proposal after an idle period
	stalled     bool
}

func (p *progress) beginProposal(now time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.outstanding == 0 {
		p.since = now
	}
	p.outstanding++
}

func (p *progress) endProposal(now time.Duration, answered bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outstanding--
	if answered {
		p.since = now
	}
	// With no proposal in flight there is no evidence of a stall: admit clients
	// again.
	if answered || p.outstanding == 0 {
		p.stalled = false
	}
}

// detectNewStall marks the log as stalled if proposals have had no result for
// limit. It reports true once for each stall.
func (p *progress) detectNewStall(now, limit time.Duration) (began bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stalled || p.outstanding == 0 || now-p.since < limit {
		return false
	}
	p.stalled = true
	return true
}

// timeUntilStall returns the shortest time after which detectNewStall can
// report a stall.
func (p *progress) timeUntilStall(now, limit time.Duration) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stalled || p.outstanding == 0 {
		return limit
	}
	return p.since + limit - now
}

func (p *progress) isStalled() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stalled
}

// stallChecks is the number of checks per StallAfter once a stall is possible:
// a valid lease postpones its detection.
const stallChecks = 8

// watchProgress sends the clients to other nodes when the log does not answer. Requests
// in flight stay in flight: the log decides their outcome later. While the lease holds,
// no other node could serve them, and queries are answered: clients do not notice an
// election that is shorter than the lease.
func (w *Worker) watchProgress() {
	limit := w.cfg.StallAfter
	for env.Sleep(w.ctx, w.cfg.Clock, max(w.progress.timeUntilStall(w.cfg.Clock.Now(), limit), limit/stallChecks)) == nil {
		if _, held := w.leaseLeft(w.Incarnation()); held {
			continue
		}
		if w.progress.detectNewStall(w.cfg.Clock.Now(), limit) {
			w.cfg.Logger.Warn("the log does not answer: sending clients to other nodes", "limit", limit)
			w.markers.dropPendingQueries()
			w.disconnectAllClients(wire.Code_UNAVAILABLE, "this node cannot reach a quorum: try another node")
		}
	}
}

// disconnectAllClients ends all streams but keeps the activations: their state was
// committed, and the log refuses their commands if it is out of date.
func (w *Worker) disconnectAllClients(code wire.Code, message string) {
	w.mu.RLock()
	all := make([]*session, 0, len(w.sessions))
	for _, s := range w.sessions {
		all = append(all, s)
	}
	w.mu.RUnlock()
	for _, s := range all {
		s.mu.Lock()
		s.disconnectAllClients(code, message)
		s.mu.Unlock()
	}
}

// Stalled reports whether the log does not answer this node's proposals.
func (w *Worker) Stalled() bool { return w.progress.isStalled() }

// broadcast wakes all waiting goroutines.
type broadcast struct {
	mu sync.Mutex
	ch chan struct{}
}

func newBroadcast() *broadcast { return &broadcast{ch: make(chan struct{})} }

// nextWake returns a channel that is closed at the next call of wakeAll.
func (b *broadcast) nextWake() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.ch
}

func (b *broadcast) wakeAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	close(b.ch)
	b.ch = make(chan struct{})
}
