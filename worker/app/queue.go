package app

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/internal/overload"
)

const (
	// queueFloor is the floor of an app's queue; see overload.NewQueue.
	queueFloor = 4
	// probeAfter is how long a run has been at an app before a ping finds out whether the app has begun it.
	probeAfter = overload.Target / 4
)

// runQueue measures how long runs wait for an app's thread. An app begins runs in their order. So a run has stopped
// waiting when the app has responded to it or to a later run, or has answered a later ping. Without the pings, a handler
// that awaits a slow database would seem to wait for the thread.
type runQueue struct {
	*overload.Queue
	ping      func() <-chan struct{} // see conn.ping
	lost      <-chan struct{}        // closed when the app's connection has ended
	isProbing atomic.Bool
}

// enter records that a run was sent to the app.
func (q *runQueue) enter() overload.Place {
	place := q.Enter(1)
	q.probe()
	return place
}

// probe pings the app if a run has waited for long enough, unless such a ping is on its way.
func (q *runQueue) probe() {
	wait, last := q.Wait()
	if wait < probeAfter || !q.isProbing.CompareAndSwap(false, true) {
		return
	}
	pong := q.ping()
	go func() {
		select {
		case <-pong:
			q.Pass(last)
			q.isProbing.Store(false)
		case <-q.lost:
		}
	}()
}

// AdmitRun implements the optional method that handler.Guard.AdmitRun describes.
func (r Router) AdmitRun(session, name string, ofStream bool, caller wire.CallerKey) time.Duration {
	isOverloaded := func(c *conn) bool { return c.queue.IsOverloaded() || c.turns.isOverloaded(caller) }
	if !slices.ContainsFunc(r.Pool.connections(), isOverloaded) {
		return 0
	}
	kind := kindCall
	if ofStream {
		kind = kindStreamMessage
	}
	app, err := r.Pool.choose(session, kind, name)
	if err != nil {
		return r.Pool.admitForSilentApp(session, caller)
	}
	app.conn.queue.probe()
	if wait := app.conn.queue.Admit(caller); wait > 0 {
		return wait
	}
	return app.conn.turns.admit(caller)
}

// admitForSilentApp decides about a request that no app can take at present. An overloaded app may be too busy to answer
// pings. Its requests are still refused, because they would otherwise gather, and overload it again when it returns. In
// all other cases the request goes on, and its run reports the error.
func (p *Pool) admitForSilentApp(session string, caller wire.CallerKey) time.Duration {
	typ, _ := typeOf(session)
	for _, c := range p.connections() {
		if c.pulse.isSilent() && c.typeServing(typ, session) != nil && c.queue.IsOverloaded() {
			return c.queue.Admit(caller)
		}
	}
	return 0
}
