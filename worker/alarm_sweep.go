package worker

import (
	"maps"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// Before an alarm runs, the earlier alarms of its name that have failed are tried once more, in order (T4). Otherwise an alarm
// that pauses after a bad deploy would overwrite the work of a later one. One such sweep serves all alarms that were due
// when it began.

// The next sweep for a name begins sweepPausePerTry later for each alarm of the last, and at least sweepPauseMin later.
const (
	sweepPauseMin    = 250 * time.Millisecond
	sweepPausePerTry = 50 * time.Millisecond
)

// alarmSweep is the latest sweep for one name.
type alarmSweep struct {
	change uint64        // the session's last change when the sweep began; an alarm that was set later has had its try
	dueUS  uint64        // the log time at which it began
	nextAt time.Duration // when the next may begin, on the worker's clock
}

// failedBefore returns the earlier alarms of a due alarm's name that only pause after a failure. s.mu is held.
func (s *session) failedBefore(due *wire.Timer) (failed []*wire.Timer) {
	for _, t := range s.act.timers {
		if t.PausesAfterFailure() && t.GetId().HasNameOf(due.GetId()) && compareFirstDue(t, due) < 0 {
			failed = append(failed, t)
		}
	}
	if len(failed) > 0 && !due.IsAppAlarm() { // the log of level 6 runs no alarm of Go early
		s.w.cfg.View(func(st *state.Reader) {
			if !st.IsFinal(7) {
				failed = nil
			}
		})
	}
	return failed
}

// sweepBefore returns the alarm that must run before a timer that is due, or else that timer. It returns nil, and pauses the
// timer, if that must wait for the next sweep. s.mu is held.
func (s *session) sweepBefore(due *wire.Timer) *wire.Timer {
	failed, now, nowUS := s.failedBefore(due), s.w.cfg.Clock.Now(), s.w.cfg.LogTime()
	if len(failed) == 0 || due.GetDueUs() > nowUS {
		return due
	}
	name := due.GetId().AlarmName()
	sweep := s.sweeps[name]
	if due.GetDueUs() > sweep.dueUS {
		if now < sweep.nextAt {
			s.retryOf(laneOfTimer(due)).at = sweep.nextAt
			return nil
		}
		maps.DeleteFunc(s.sweeps, func(_ string, old alarmSweep) bool { return now-old.nextAt > workRetryMax })
		if s.sweeps == nil {
			s.sweeps = map[string]alarmSweep{}
		}
		sweep = alarmSweep{s.act.change, nowUS, now + max(sweepPauseMin, time.Duration(len(failed))*sweepPausePerTry)}
		s.sweeps[name] = sweep
	}
	first := due
	for _, t := range failed {
		if t.GetSet() <= sweep.change && compareFirstDue(t, first) < 0 && s.isReady(laneOfTimer(t)) && s.mayRunNow(t) {
			first = t
		}
	}
	return first
}
