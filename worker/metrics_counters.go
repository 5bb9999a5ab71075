package worker

import (
	"sync/atomic"
)

// Outcome is a kind of event that the worker counts for metrics, such as a failed alarm or a dropped message.
type Outcome uint8

// The events that the worker counts. The three for alarms also count the handlers of tasks' results.
const (
	AlarmOK Outcome = iota
	AlarmRetried
	AlarmFailed
	MessageDelivered
	MessageReturned // a message's handler failed, so the message went back to its sender
	MessageDropped  // a returned message was lost: its sender has ended, or could not keep it
	TaskLost        // an attempt of a task timed out, or its node was lost
	HookFailed      // a hook of the application failed, such as that for a join or an upgrade
	HandlerTimedOut
	KeyReplayed    // a call got the recorded reply to its idempotency key
	KeyReused      // a call was refused because its key was used with other input
	KeyShareFull   // a call was refused because its caller has too many recorded keys
	ClientSentAway // a client was sent to another node, because the log does not answer
	// The close hook of a stream has run, by the reason for which the stream has closed.
	StreamDone
	StreamFailed
	StreamCancelled
	StreamLost
	StreamTooSlow
	// A run of a followed query has sent its reply, or has found that the client has it.
	FollowSent
	FollowUnchanged
	FollowRefused // a query was not followed, because of a limit
	// A back end's request for keys was served without an owner, or was sent on because its session needs one.
	UnownedServed
	UnownedPassedOn
	outcomeCount
)

type counters [outcomeCount]atomic.Uint64

func (c *counters) add(o Outcome) { c[o].Add(1) }

// Count returns how often an outcome has occurred on this worker.
func (w *Worker) Count(o Outcome) uint64 { return w.counters[o].Load() }
