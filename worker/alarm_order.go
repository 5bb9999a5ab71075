package worker

import (
	"cmp"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// Late alarms keep the order of their first due times (T4). An app's alarm that is due does not overtake an earlier alarm
// of its session that waits for the app, or that has failed and not yet met the app which has connected last. The latter
// is then tried early. Any other failed alarm keeps its pause, unless one of its name is due; see alarm_sweep.go.

const (
	// earlyWakesPerPoll bounds the sessions that one poll wakes for early tries, which makes 100 a second.
	earlyWakesPerPoll = 10
	// earlyReadsPerPoll bounds the sessions with failed work that one poll looks at, most of which may be other workers'.
	earlyReadsPerPoll = 100
	// earlyRoundEvery is the least time between two rounds of early tries, for apps that connect again and again.
	earlyRoundEvery = 5 * time.Second
)

var errBehindEarlierAlarm = handler.NotRunError{Err: wire.Errorf(wire.Code_NO_APP, "an earlier alarm of the session waits for its app")}

func compareFirstDue(a, b *wire.Timer) int {
	return cmp.Or(cmp.Compare(a.FirstDueUS(), b.FirstDueUS()), a.GetId().Compare(b.GetId()))
}

// failedBeforeApp reports whether a timer has an alarm that is owed an early try. The try sets the timer again, so there is
// only one.
func (w *Worker) failedBeforeApp(t *wire.Timer) bool {
	return t.MayRunEarly() && t.GetSet()>>state.PositionBits <= w.app.Hooks().AppConnectedAt
}

// alarmAwaitsApp reports whether the last run of an app's alarm has found no app. s.mu is held.
func (s *session) alarmAwaitsApp(t *wire.Timer) bool {
	isDue := t.GetDueUs() <= s.w.cfg.LogTime()+microseconds(alarmAhead) // the estimate may lag behind the Write that has listed it
	isListedSo := isDue && t.GetState().GetKept().GetError().GetCode() == wire.Code_NO_APP
	return isListedSo || s.awaitsApp(laneOfTimer(t))
}

// keepOrder returns the timer that runs in place of one that is due, which may be the same. If isBehind is set, an earlier
// alarm cannot run yet, so the timer only waits for its app too, and is listed in time. s.mu is held.
func (s *session) keepOrder(due *wire.Timer) (first *wire.Timer, isBehind bool) {
	if !due.IsAppAlarm() {
		return due, false
	}
	first = due
	for _, t := range s.act.timers {
		if !t.IsAppAlarm() || compareFirstDue(t, first) >= 0 {
			continue
		}
		if s.alarmAwaitsApp(t) || s.w.failedBeforeApp(t) && s.isReady(failedWorkLane{}) && s.isReady(laneOfTimer(t)) {
			first = t
		}
	}
	if !s.isReady(laneOfTimer(first)) || !s.mayRunNow(first) {
		return due, true
	}
	return first, false
}

// resumeWaitingAlarms ends the pauses of the alarms that wait for their app, because another alarm has reached it. s.mu is
// held.
func (s *session) resumeWaitingAlarms() {
	for l, t := range s.retries {
		if timer, isTimer := l.(timerLane); isTimer && timer.kind == wire.TimerKind_TIMER_KIND_APP_ALARM && t.waits {
			t.at, t.refusal = s.w.cfg.Clock.Now(), nil
		}
	}
}

// earlyRound goes through the sessions with failed work after an app has connected, and wakes those whose alarms are owed an
// early try. An alarm that is not listed yet has a pause of seconds, and needs none.
type earlyRound struct {
	connectedAt uint64 // Hooks.AppConnectedAt when the round began
	isRunning   bool
	after       string        // the last session that the round has looked at
	nextAt      time.Duration // when the next round may begin
}

// advance does the work of one poll.
func (r *earlyRound) advance(u *wakeups) {
	w, now := u.w, u.w.cfg.Clock.Now()
	if at := w.app.Hooks().AppConnectedAt; !r.isRunning && at != r.connectedAt && now >= r.nextAt {
		*r = earlyRound{connectedAt: at, isRunning: true, nextAt: now + earlyRoundEvery}
	}
	if !r.isRunning {
		return
	}
	var ids []string
	w.cfg.View(func(st *state.Reader) {
		page := st.SessionsWithFailures(state.Page{After: r.after, Limit: earlyReadsPerPoll})
		r.isRunning = len(page) > 0
		for _, sum := range page {
			if len(ids) == earlyWakesPerPoll {
				break
			}
			r.after = sum.ID
			if sum.Owner.GetWorker() == w.cfg.ID && slices.ContainsFunc(st.SessionTimers(sum.ID), w.failedBeforeApp) {
				ids = append(ids, sum.ID)
			}
		}
	})
	for _, id := range ids {
		u.wakeSession(id, func(s *session) bool {
			s.triesEarly = true
			return true
		})
	}
}
