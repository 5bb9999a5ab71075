package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// lateBytesMin is the size from which a write to a stream may be diverted. Renewals of leases are smaller.
	lateBytesMin = 1000
	// lateMax is how long a diverted write is on its way at most.
	lateMax = 1500 * time.Millisecond
)

// lateCopies puts a faulty proxy between the nodes. It resets the sender's side of a connection for calls, and delivers the last
// write later, when the sender has repeated it on another connection. All clients but one are far away meanwhile, so that
// their reactions to a refusal take a while.
func (n *nemesis) lateCopies() (end func()) {
	n.w.note("late copies between nodes")
	shape := func(on float64) {
		for _, m := range n.w.machines {
			for _, o := range n.w.machines {
				n.w.net.shape(m.ip, o.ip, func(l *link) { l.late = on * (0.3 + 0.5*n.rng.Float64()) })
			}
		}
		for i, c := range n.w.clients {
			delay := time.Duration(on * float64(min(i, 1)) * (1 + n.rng.Float64()) * float64(lateMax/2))
			for _, m := range n.w.machines {
				n.w.net.shape(c.ip(i), m.ip, func(l *link) { l.delay = delay })
			}
		}
	}
	shape(1)
	return func() { shape(0) }
}

// drawLateness returns by how much a write of size bytes is diverted, or 0.
func (n *network) drawLateness(from, to string, size int) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.links[[2]string{from, to}]; l == nil || l.late == 0 || size < lateBytesMin || n.rng.Float64() >= l.late {
		return 0
	}
	return 1 + time.Duration(n.rng.Int64N(int64(lateMax)))
}

// divert resets this end, and delivers b to the other end after a delay. That end notices nothing until the stream ends.
func (s *stream) divert(b []byte, delay time.Duration) {
	s.mu.Lock()
	dead := s.closed || s.broken || s.severed
	s.mu.Unlock()
	s.reset()
	if dead {
		return
	}
	p := s.peer
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unheard, p.held = true, p.held+len(b)
	for _, seg := range []segment{{data: slices.Clone(b), at: time.Now().Add(delay)}, {fin: true, at: time.Now().Add(delay + time.Second)}} {
		p.way = append(p.way, seg)
		afterFunc(time.Until(seg.at), p.arrive)
	}
}

// tightBudget lowers the disk budget again and again, so that for a moment only small writes fit.
func (n *nemesis) tightBudget() (end func()) {
	n.w.note("the disk budget comes and goes")
	ctx, stop := context.WithCancel(context.Background())
	a, rng, done := n.w.admin(), rand.New(rand.NewPCG(n.rng.Uint64(), 8)), make(chan struct{})
	n.w.spawn(func() {
		defer close(done)
		defer func() { _ = a.Close() }()
		for ctx.Err() == nil {
			call, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			if limits, err := a.SetLimits(call, admin.LimitsChange{DiskBudget: wire.DiskBudgetDefault}); err == nil {
				time.Sleep(time.Duration(rng.Int64N(int64(lateMax))))
				_, _ = a.SetLimits(
					call,
					admin.LimitsChange{DiskBudget: limits.DiskBudget.Used + padBytes/2},
				) // an error leaves either budget
			}
			cancel()
			time.Sleep(time.Duration(rng.Int64N(int64(lateMax))))
		}
	})
	return func() {
		stop()
		<-done
		n.w.spawn(n.w.restoreBudget)
	}
}

// restoreBudget sets the default disk budget, as soon as the cluster responds.
func (w *world) restoreBudget() {
	a := w.admin()
	defer func() { _ = a.Close() }()
	for limit := time.Now().Add(healthyWithin); time.Now().Before(limit); time.Sleep(time.Second) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		_, err := a.SetLimits(ctx, admin.LimitsChange{DiskBudget: wire.DiskBudgetDefault})
		cancel()
		if err == nil {
			return
		}
	}
}
