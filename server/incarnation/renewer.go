package incarnation

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/store/state"
)

// eagerFactor is how many times as often a worker renews while it has no lease, for leases of a second or more. The
// followers learn of a new incarnation only a moment after its registration.
const eagerFactor = 8

// renewer renews the worker's lease by requesting promises from all voters, including this
// node. A renewal involves no log entry and no disk write.
type renewer struct {
	id     string
	clock  env.Clock
	group  Group
	view   func(func(*state.Reader))
	worker Worker
	// onEnded is called when the renewer has ended the worker's incarnation.
	onEnded func()
	// idleness is used only by run.
	idleness idleness

	mu     sync.Mutex
	holder lease.Holder

	// held is the holder's current lease, published so that reads need no lock.
	held atomic.Pointer[heldLease]
	// givenUp is the last incarnation that fenceSelf was called for.
	givenUp atomic.Uint64
	wakeup  chan struct{}
	pending sync.WaitGroup
}

// heldLease is a lease in boot time.
type heldLease struct {
	lease.Lease
	// slept is the result of sleptTime when the lease was published. An increase means that the
	// machine has been suspended since.
	slept time.Duration
}

// leaseLeft implements Keeper.LeaseLeft. It reads both clocks on every call, because timers do not
// advance while the machine is suspended.
func (r *renewer) leaseLeft(incarnation uint64) (time.Duration, bool) {
	h := r.held.Load()
	if h == nil {
		return 0, false
	}
	ran := r.clock.Now()
	now := env.BootTime(r.clock)
	if wasSuspended(h.slept, now-ran) {
		return 0, false
	}
	return h.TimeLeft(incarnation, now)
}

// sleptTime returns how far the boot clock is ahead of the timers' clock, which is how long
// the machine has been suspended. It repeats a reading that was interrupted.
func (r *renewer) sleptTime() time.Duration {
	for {
		before := r.clock.Now()
		boot := env.BootTime(r.clock)
		if after := r.clock.Now(); after-before < lease.Margin/2 {
			return boot - after
		}
	}
}

// wasSuspended reports whether the machine was suspended between two results of sleptTime.
func wasSuspended(before, after time.Duration) bool { return after-before > lease.Margin }

// run renews until ctx ends.
func (r *renewer) run(ctx context.Context) {
	defer r.pending.Wait()
	slept := r.sleptTime()
	r.idleness.lastUse = r.clock.Now()
	for ctx.Err() == nil {
		now := r.sleptTime()
		if wasSuspended(slept, now) {
			r.fenceSelf(r.worker.Incarnation()) // before anything else is sent
		}
		slept = now
		wait := r.sendRenewals(ctx, slept)
		timer := r.clock.AfterFunc(wait, r.wake)
		select {
		case <-r.wakeup:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

func (r *renewer) wake() {
	select {
	case r.wakeup <- struct{}{}:
	default:
	}
}

// sendRenewals sends one renewal to each voter, and returns the delay until the next round.
func (r *renewer) sendRenewals(ctx context.Context, slept time.Duration) time.Duration {
	var t time.Duration
	var index uint64
	var voters []string
	idle := r.idleness.update(r.clock.Now(), r.worker.WasUsed())
	r.view(func(st *state.Reader) {
		index, voters = st.Voters()
		t = st.LeaseDuration()
		if idle {
			t = lease.Patience(t)
		}
	})
	r.mu.Lock()
	now := env.BootTime(r.clock)
	if inc := r.worker.Incarnation(); inc != r.holder.Incarnation() {
		r.holder.BeginIncarnation(inc, now)
		r.publishLease(slept)
	}
	r.holder.SetVoters(index, voters)
	renewals := r.holder.NextRenewals(now, t)
	left, holds := r.holder.Lease().TimeLeft(r.holder.Incarnation(), now)
	r.mu.Unlock()
	for _, renewal := range renewals {
		if renewal.Server == r.id {
			r.sendRenewal(ctx, renewal, t, slept)
			continue
		}
		r.pending.Go(func() { r.sendRenewal(ctx, renewal, t, slept) })
	}
	// A worker that has just become idle still holds a short lease, which must survive the loss of these renewals.
	if holds && (!idle || left > t/lease.RenewalsPerLease) {
		return t / lease.RenewalsPerLease
	}
	return lease.Patience(t) / lease.RenewalsPerLease / eagerFactor
}

// sendRenewal sends a renewal to its voter, and passes the response to the holder.
func (r *renewer) sendRenewal(ctx context.Context, renewal lease.Renewal, t, slept time.Duration) {
	// After t the promise has expired, but the response still shows that there is a leader (L6).
	ctx, cancel := context.WithTimeout(ctx, lease.Patience(t))
	defer cancel()
	grant, err := r.group.SendRenewal(ctx, r.id, renewal)
	if err != nil {
		return
	}
	r.mu.Lock()
	ended := r.holder.ReceiveGrant(grant)
	r.publishLease(slept)
	r.mu.Unlock()
	if ended {
		r.fenceSelf(renewal.Incarnation)
	}
}

// publishLease copies the holder's lease to held. It is called with mu held, after every change of
// the holder.
func (r *renewer) publishLease(slept time.Duration) {
	l := r.holder.Lease()
	if l == (lease.Lease{}) {
		r.held.Store(nil)
	} else if h := r.held.Load(); h == nil || h.Lease != l {
		r.held.Store(&heldLease{l, slept})
	}
}

// fenceSelf ends an incarnation that must stop serving: a server has agreed to its
// fence, or it may have slept through one. The worker drops its sessions and registers
// again.
func (r *renewer) fenceSelf(incarnation uint64) {
	if incarnation == 0 {
		return
	}
	r.givenUp.Store(incarnation)
	if r.worker.Fenced(incarnation) {
		r.held.Store(nil)
		r.onEnded()
	}
}
