package client

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// actionKind is the kind of an action, which the runner carries out for the
// sessionMachine.
type actionKind uint8

const (
	actDial         actionKind = iota + 1 // open a stream to addr for route, send frame
	actSend                               // send frame on route
	actCountPackets                       // restart the packet count of route; see machineConfig.gotPackets
	actRetire                             // open no further stream on the connection of route
	actDrop                               // finish route's stream and forget it
	actRelease                            // wake call's caller
	actPush                               // hand push to the application
	actSignals                            // hand signals from route to the application
	actGap                                // report gap to the application
	actMove                               // notify the application of a move
	actOffline                            // notify the application of isOffline
	actAttempt                            // report attempt
	actHello                              // send addr a background Hello; see healthTable
	actRenew                              // fetch new credentials for sessionMachine.setCredentials
	actReady                              // the session is attached for the first time
	actEnd                                // the session has ended; sessionMachine.ended is the reason
)

// action is an instruction from a sessionMachine to its runner.
type action struct {
	kind      actionKind
	route     int
	addr      string
	storm     time.Duration // actDial: the reconnect window of a storm
	delay     time.Duration // actRenew: the pause before it
	silent    bool          // actDrop: no response arrived, do not reuse the connection
	isOffline bool
	frame     *wire.ClientFrame
	call      *call
	push      Push
	signals   *wire.Signals
	gap       Gap
	move      Move
	attempt   Attempt
}

// actionQueue collects the output of a sessionMachine: the actions for its
// runner, and the time of its next tick.
type actionQueue struct {
	actions []action
	due     time.Duration // when tick is next needed, 0: never
}

func (q *actionQueue) add(a action) { q.actions = append(q.actions, a) }

// take returns the pending actions, in order. The slice is valid until the next
// event.
func (q *actionQueue) take() []action {
	a := q.actions
	q.actions = q.actions[:0]
	return a
}

// attach opens r with a as its first frame. storm is the reconnect window, if any.
func (q *actionQueue) attach(r *route, a *wire.AttachReq, storm time.Duration) {
	q.add(
		action{kind: actDial, route: r.id, addr: r.addr, storm: storm, frame: &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: a}}},
	)
}

// send sends f on r.
func (q *actionQueue) send(r *route, f *wire.ClientFrame) {
	q.add(action{kind: actSend, route: r.id, frame: f})
}

// drop closes r, unless it is nil.
func (q *actionQueue) drop(r *route) {
	if r != nil {
		q.add(action{kind: actDrop, route: r.id, silent: r.silent})
	}
}

// reportAttempt reports the result of an attempt on r to the application.
func (q *actionQueue) reportAttempt(r *route, err error) {
	q.add(action{kind: actAttempt, attempt: Attempt{Addr: r.addr, Relay: r.relay, Err: err}})
}

// release returns the result to p's caller, once.
func (q *actionQueue) release(p *call, reply Reply, err error) {
	if p.released {
		return
	}
	p.released = true
	p.reply, p.err = reply, err
	q.add(action{kind: actRelease, call: p})
}

// wakeAt requests a tick at the given time, or earlier; 0 requests none.
func (q *actionQueue) wakeAt(at time.Duration) {
	if at != 0 && (q.due == 0 || at < q.due) {
		q.due = at
	}
}

// reached reports whether the time at has come; 0 never comes. If the time is
// still ahead, it requests a tick for then.
func (q *actionQueue) reached(now, at time.Duration) bool {
	if at > now {
		q.wakeAt(at)
	}
	return at != 0 && at <= now
}
