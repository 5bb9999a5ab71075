package director

import (
	"time"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/probe"
)

// reasonSilent is the text that operators see for the fence of a lost machine.
const reasonSilent = "its machine is silent"

// overdue is a worker whose renewals have not reached this node for half a lease. With a short lease, that happens at
// each lost packet or stall. So it only starts a probe, which tells these from a lost machine.
type overdue struct {
	incarnation uint64
	since       time.Duration // by Config.Awake
	finding     probe.Finding // of the last probe
	probing     bool
}

// isSuspicious reports whether the worker's renewals are missing for more than a stall. t is the lease length.
func (o *overdue) isSuspicious(now, t time.Duration) bool {
	return o.finding != probe.Responds || now-o.since >= (lease.Patience(t)-t)/2
}

// trackRenewals returns the record of a worker that is overdue by this node's promise own, and otherwise nil.
func (r *run) trackRenewals(now time.Duration, w *wire.WorkerRow, own lease.Promise) *overdue {
	k := &r.maint
	if left := own.Left - k.lease/2; own.Quiet || left > 0 {
		delete(k.overdue, w.GetId())
		if !own.Quiet {
			k.nextOverdue = min(k.nextOverdue, now+left)
		}
		return nil
	}
	o := k.overdue[w.GetId()]
	switch {
	case o == nil || o.incarnation != w.GetIncarnation():
		o = &overdue{incarnation: w.GetIncarnation(), since: r.cfg.Awake.Now()}
		k.overdue[w.GetId()] = o
		r.probeMachine(w, o)
	case o.finding == probe.Silent && !o.probing:
		// A machine that has responded is not probed again: each connection waits in the backlog of a stalled process,
		// and a full backlog is silent.
		r.probeMachine(w, o)
	}
	return o
}

// probeMachine probes the worker's machine in the background.
func (r *run) probeMachine(w *wire.WorkerRow, o *overdue) {
	if r.cfg.Probe == nil || w.GetId() == r.cfg.Self {
		return
	}
	o.probing = true
	ctx := r.ctx
	r.wg.Go(func() {
		finding := r.cfg.Probe(ctx, w)
		r.postToLoop(func() {
			r.scanSoon = r.scanSoon || finding != o.finding
			o.finding = finding
			o.probing = false
		})
	})
}
