package director

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The sessions of one connection are drained one after the other, so that messages to
// and from their client share packets: packets are most of the cost of a move. Only the
// draining worker knows which sessions share a connection, so the director requests the
// order from it. The order is a hint: the store decides which sessions move, and
// sessions that the worker omits move last.

const (
	// orderPage is the number of sessions per request: enough for a fraction of a
	// second of a drain, and at most half a megabyte.
	orderPage = 4096
	// orderAhead is the number of remaining sessions below which the next page is
	// requested.
	orderAhead = 512
	// orderTimeout is the timeout of the request. Without a response the drain proceeds
	// in order of session id.
	orderTimeout = time.Second
)

// drainOrder holds the unused part of the order that a draining worker returned.
type drainOrder struct {
	sessions []string
	after    uint64 // the connection after which the next page starts
	pending  bool
	done     bool // all pages have arrived, or a request failed
}

// placeInWorkerOrder fills the plan with sessions in the worker's order. left is true
// if the order has more sessions, or more pages are expected.
func (r *run) placeInWorkerOrder(plan *drainPlan, j *jobRun, now time.Duration, s *state.Reader, p *placer) (left bool) {
	o := &j.order
	id := j.row.GetWorker()
	for looked := 0; len(o.sessions) > 0 && plan.capacityLeft() > 0 && looked < r.cfg.AssignBatch; looked++ {
		sum, ok := s.Session(o.sessions[0])
		if !ok || sum.Owner.GetWorker() != id {
			o.sessions = o.sessions[1:]
			continue
		}
		if full := r.placeDrainedSession(plan, j, now, &sum, p); full {
			return true
		}
		o.sessions = o.sessions[1:]
	}
	if len(o.sessions) < orderAhead && !o.done && !o.pending {
		r.requestDrainOrder(j, s.Worker(id))
	}
	return len(o.sessions) > 0 || !o.done
}

// requestDrainOrder requests the next page of the order from a draining worker.
func (r *run) requestDrainOrder(j *jobRun, source *wire.WorkerRow) {
	o := &j.order
	o.pending = true
	ctx, cancel := context.WithCancel(r.ctx)
	late := r.cfg.Clock.AfterFunc(orderTimeout, cancel)
	req := &wire.OrderReq{After: o.after, Limit: orderPage}
	r.runAsync(func() func() {
		defer cancel()
		defer late.Stop()
		resp, err := r.cfg.Call.Order(callContext{ctx, env.DeadlineAfter(orderTimeout)}, source, req)
		return func() {
			o.pending = false
			o.sessions = append(o.sessions, resp.GetSessions()...)
			o.after = resp.GetLast()
			o.done = err != nil || o.after == 0
			r.refillSoon = true
		}
	})
}
