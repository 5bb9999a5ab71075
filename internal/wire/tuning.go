package wire

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"
)

// The bounds of a Tuning. The store applies them, so a change needs a feature level.
const (
	targetVotersMax     = 15
	replaceDeadAfterMax = 365 * 24 * time.Hour
	// sleepAfterMax bounds the memory of a worker, which keeps one sample for each second of that time.
	sleepAfterMax     = 24 * time.Hour
	handlerTimeoutMin = 10 * time.Millisecond
	handlerTimeoutMax = 24 * time.Hour
	userRateMin       = 1 << 10
	userRateMax       = 1 << 40
)

// Check returns BAD_REQUEST if a field that is set is out of its range. t may be nil.
func (t *Tuning) Check() error {
	isOutside := func(us int64, low, high time.Duration) bool {
		return us > 0 && (us < low.Microseconds() || us > high.Microseconds())
	}
	switch rate := t.GetUserRate(); {
	case t.GetTargetVoters() > targetVotersMax:
		return Errorf(Code_BAD_REQUEST, "target-voters is from 1 to %d", targetVotersMax)
	case isOutside(t.GetReplaceDeadAfterUs(), time.Second, replaceDeadAfterMax):
		return Errorf(Code_BAD_REQUEST, "replace-dead-after is from 1s to a year, or never")
	case isOutside(t.GetSleepAfterUs(), time.Second, sleepAfterMax):
		return Errorf(Code_BAD_REQUEST, "sleep-after is from 1s to 24h, or never")
	case isOutside(t.GetHandlerTimeoutUs(), handlerTimeoutMin, handlerTimeoutMax):
		return Errorf(Code_BAD_REQUEST, "handler-timeout is from 10ms to 24h, or none")
	case rate > 0 && (rate < userRateMin || rate > userRateMax):
		return Errorf(Code_BAD_REQUEST, "user-rate is from 1KiB to 1TiB, or none")
	}
	return nil
}

// With returns a copy of t in which the fields that are set in change have been replaced, or nil if that copy has no
// field. t and change may be nil.
func (t *Tuning) With(change *Tuning) *Tuning {
	merged := &Tuning{}
	proto.Merge(merged, t)
	proto.Merge(merged, change)
	if proto.Size(merged) == 0 {
		return nil
	}
	return merged
}

// TuningSource returns the cluster's present Tuning, which may be nil. It takes no lock. A nil TuningSource stands for
// a cluster that has set nothing.
//
// Each method takes the value from a node's own configuration, and returns the value that the node must follow.
type TuningSource func() *Tuning

func (s TuningSource) get() *Tuning {
	if s == nil {
		return nil
	}
	return s()
}

// TargetVoters returns how many servers of a cell should vote.
func (s TuningSource) TargetVoters(own int) int {
	return cmp.Or(int(s.get().GetTargetVoters()), own)
}

// ReplaceDeadAfter returns how long a node must be dead before it is replaced. A negative result means never.
func (s TuningSource) ReplaceDeadAfter(own time.Duration) time.Duration {
	return durationOr(s.get().GetReplaceDeadAfterUs(), own)
}

// SleepAfter returns how long a session is idle before it sleeps, or 0 for never.
func (s TuningSource) SleepAfter(own time.Duration) time.Duration {
	return max(durationOr(s.get().GetSleepAfterUs(), own), 0)
}

// HandlerTimeout returns the time limit of a handler, or 0 for no limit.
func (s TuningSource) HandlerTimeout(own time.Duration) time.Duration {
	return max(durationOr(s.get().GetHandlerTimeoutUs(), own), 0)
}

// UserRate returns the work that a user may cause in a second, or 0 for no limit.
func (s TuningSource) UserRate(own int64) int64 {
	return max(cmp.Or(s.get().GetUserRate(), own), 0)
}

// Spread reports whether the leader moves sessions to the nodes that have less than their share.
func (s TuningSource) Spread(own bool) bool {
	if t := s.get(); t != nil && t.Spread != nil {
		return *t.Spread
	}
	return own
}

// ConfirmedReads reports whether a majority of the voters must confirm every read.
func (s TuningSource) ConfirmedReads(own bool) bool {
	if t := s.get(); t != nil && t.ConfirmedReads != nil {
		return *t.ConfirmedReads
	}
	return own
}

// durationOr converts a field of a Tuning, or returns own if that field is not set.
func durationOr(us int64, own time.Duration) time.Duration {
	return cmp.Or(time.Duration(max(us, -1))*time.Microsecond, own)
}
