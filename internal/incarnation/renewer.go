package incarnation

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/lease"
	"github.com/baton-cluster/baton/store"
)

// eagerness: without a lease a worker renews so many times as often. A worker
// that has just registered is known to the followers a moment later.
const eagerness = 8

// renewer keeps the worker's lease: it asks every voter, this node's own server
// like the others, for promises. All of it is in memory: no log entry, no sync.
type renewer struct {
	id      string
	clock   env.Clock
	cluster Group
	view    func(func(*store.Store))
	worker  Worker
	// over is called when the worker's incarnation has ended here.
	over func()

	mu     sync.Mutex
	holder lease.Holder

	// held is what the holder's arithmetic came to: reads take no lock for it.
	held atomic.Pointer[held]
	kick chan struct{}
	asks sync.WaitGroup
}

// held is a lease in boot time.
type held struct {
	lease.Lease
	// slept is how far the boot clock had run ahead of the timers' when the
	// incarnation began: what it has slept since is a jump.
	slept time.Duration
}

// left implements worker.Config.Lease. It reads both clocks in the call: a machine that
// slept has been away longer than its timers show, and earlier results may be out of
// date.
func (r *renewer) left(incarnation uint64) (time.Duration, bool) {
	h := r.held.Load()
	if h == nil {
		return 0, false
	}
	ran := r.clock.Now()
	now := env.Boot(r.clock)
	if jumped(h.slept, now-ran) {
		return 0, false
	}
	return h.Left(incarnation, now)
}

// slept is how much longer the machine has been up, by its boot clock, than its
// timers ran. A reading that was interrupted is taken again.
func (r *renewer) slept() time.Duration {
	for {
		before := r.clock.Now()
		boot := env.Boot(r.clock)
		if after := r.clock.Now(); after-before < lease.Margin/2 {
			return boot - after
		}
	}
}

func jumped(before, after time.Duration) bool { return after-before > lease.Margin }

// run renews until ctx ends.
func (r *renewer) run(ctx context.Context) {
	defer r.asks.Wait()
	slept := r.slept()
	for ctx.Err() == nil {
		now := r.slept()
		if jumped(slept, now) {
			r.fenceSelf(r.worker.Incarnation()) // before anything else is sent
		}
		slept = now
		wait := r.round(ctx, slept)
		timer := r.clock.AfterFunc(wait, r.wake)
		select {
		case <-r.kick:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

func (r *renewer) wake() {
	select {
	case r.kick <- struct{}{}:
	default:
	}
}

// round sends one renewal to each voter, and returns when the next is due.
func (r *renewer) round(ctx context.Context, slept time.Duration) time.Duration {
	var t time.Duration
	var index uint64
	var voters []string
	r.view(func(st *store.Store) {
		index, voters = st.Voters()
		t = st.Lease()
	})
	r.mu.Lock()
	now := env.Boot(r.clock)
	if inc := r.worker.Incarnation(); inc != r.holder.Incarnation() {
		r.holder.Begin(inc, now)
		r.publish(slept)
	}
	r.holder.SetVoters(index, voters)
	renewals := r.holder.Renew(now, t)
	_, holds := r.holder.Lease().Left(r.holder.Incarnation(), now)
	r.mu.Unlock()
	for _, renewal := range renewals {
		if renewal.Server == r.id {
			r.ask(ctx, renewal, t, slept)
			continue
		}
		r.asks.Go(func() { r.ask(ctx, renewal, t, slept) })
	}
	if holds {
		return t / lease.RenewalsPerLease
	}
	return t / lease.RenewalsPerLease / eagerness
}

// ask brings one renewal to its server, and the answer to the holder.
func (r *renewer) ask(ctx context.Context, renewal lease.Renewal, t, slept time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, t) // later, a promise is worth nothing
	defer cancel()
	grant, err := r.cluster.AskRenew(ctx, r.id, renewal)
	if err != nil {
		return
	}
	r.mu.Lock()
	over := r.holder.Receive(grant)
	r.publish(slept)
	r.mu.Unlock()
	if over {
		r.fenceSelf(renewal.Incarnation)
	}
}

// publish is called under mu, after every change of the holder.
func (r *renewer) publish(slept time.Duration) {
	l := r.holder.Lease()
	if l == (lease.Lease{}) {
		r.held.Store(nil)
	} else if h := r.held.Load(); h == nil || h.Lease != l {
		r.held.Store(&held{l, slept})
	}
}

// fenceSelf ends an incarnation that must stop serving: a server has agreed to its
// fence, or it may have slept through one. The worker drops its sessions and registers
// again.
func (r *renewer) fenceSelf(incarnation uint64) {
	if incarnation != 0 && r.worker.Fenced(incarnation) {
		r.held.Store(nil)
		r.over()
	}
}
