package worker

import (
	"log/slog"
	"sync/atomic"
)

// Outcome is a result that operators watch, mostly of work that has no caller. The worker counts outcomes for
// metrics.
type Outcome uint8

// The outcomes. An alarm includes the result handler of a task.
const (
	AlarmOK Outcome = iota
	AlarmRetried
	AlarmFailed
	MessageDelivered
	MessageReturned // its handler failed
	MessageDropped  // its sender has ended, or has no hook and no room to keep it
	TaskLost        // an attempt timed out, or its node was lost
	HookFailed      // a join, leave, expiry, upgrade or alarm failure hook
	HandlerTimedOut
	KeyReplayed // a call was answered from an idempotency record
	KeyReused
	KeyShareFull
	ClientSentAway // to another node, because the log does not answer
	outcomeCount
)

func (o Outcome) logLevel() slog.Level {
	if o == AlarmRetried {
		return slog.LevelWarn
	}
	return slog.LevelError
}

type counters [outcomeCount]atomic.Uint64

func (c *counters) add(o Outcome) { c[o].Add(1) }

// Count returns how often an outcome has occurred on this worker.
func (w *Worker) Count(o Outcome) uint64 { return w.counters[o].Load() }
