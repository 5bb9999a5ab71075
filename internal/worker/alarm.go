package worker

import (
	"bytes"
	"cmp"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// Alarms run a handler at the session's owner at a log time. They are part of
// the session's row, so they move with it and survive its owner. One command
// commits the handler's outcome and removes the alarm, so an alarm takes effect
// once.
//
// An active session has a timer for its first alarm. A session without clients
// is activated shortly before its alarm is due.

const (
	// alarmsEvery is how often the local state machine is polled for alarms that
	// are due soon.
	alarmsEvery = 100 * time.Millisecond
	// alarmAhead is how long before an alarm is due its session is activated, or
	// kept active, without a client.
	alarmAhead = time.Second
	// alarmsAtOnce bounds the sessions that one poll returns.
	alarmsAtOnce = 4096
	// alarmRetry is the delay before a handler runs again if its outcome was not
	// committed. While the byte budget or a quota refuses it, the pauses double,
	// up to alarmRetryMax: each run costs an entry of the log.
	alarmRetry    = time.Second
	alarmRetryMax = time.Minute
)

// SetAlarm makes the alarm handler run after some time, with name and payload, once. It
// replaces the session's alarm of the same name. It fails with BAD_KEY, VALUE_TOO_LARGE or
// BAD_REQUEST.
func (tx *Tx) SetAlarm(name string, after time.Duration, payload []byte) error {
	switch {
	case name == "" || len(name) > wire.KeyBytesMax || !utf8.ValidString(name):
		return wire.Errorf(wire.Code_BAD_KEY, "the name of an alarm has 1 to %d bytes of UTF-8", wire.KeyBytesMax)
	case len(payload) > wire.ValueBytesMax:
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "%s", refusalMessage(wire.Code_VALUE_TOO_LARGE))
	case after > wire.TTLMax:
		return wire.Errorf(wire.Code_BAD_REQUEST, "an alarm is at most %v away, not %v", wire.TTLMax, after)
	case !tx.w.app.Hooks().Alarm:
		return wire.Errorf(wire.Code_BAD_REQUEST, "no handler runs alarms: register one with Mux.OnAlarm")
	}
	return tx.changeAlarm(&wire.AlarmChange{Name: name, AfterUs: uint64(max(after, 0).Microseconds()), Payload: bytes.Clone(payload)})
}

func (tx *Tx) changeAlarm(c *wire.AlarmChange) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return errEnded
	}
	tx.alarms = append(tx.alarms, c)
	return nil
}

// CancelAlarm removes the session's alarm of that name, if there is one.
func (tx *Tx) CancelAlarm(name string) {
	if name != "" && len(name) <= wire.KeyBytesMax && utf8.ValidString(name) {
		_ = tx.changeAlarm(&wire.AlarmChange{Name: name, Cancel: true})
	}
}

// alarms tracks the sessions that are active without an attached client, so
// that watchAlarms can deactivate them.
type alarms struct {
	mu sync.Mutex
	// alone holds the ids of these sessions.
	alone map[string]bool
}

func (a *alarms) trackSession(session string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.alone == nil {
		a.alone = make(map[string]bool)
	}
	a.alone[session] = true
}

func (a *alarms) takeSessions() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	ids := make([]string, 0, len(a.alone))
	for id := range a.alone {
		ids = append(ids, id)
	}
	clear(a.alone)
	return ids
}

// watchAlarms activates the sessions whose alarms are due soon, and deactivates
// idle sessions.
func (w *Worker) watchAlarms() {
	for env.Sleep(w.ctx, w.cfg.Clock, alarmsEvery) == nil {
		for _, id := range w.alarms.takeSessions() {
			if s := w.findSession(id); s != nil {
				s.mu.Lock()
				if s.busy || s.freeze != nil {
					w.alarms.trackSession(id)
				} else {
					s.deactivateIfIdle()
				}
				s.mu.Unlock()
			}
		}
		if w.Incarnation() == 0 || w.Stalled() {
			continue
		}
		var due []string
		until := w.cfg.LogTime() + uint64(alarmAhead.Microseconds())
		w.cfg.View(func(st *store.Store) { due = st.DueAlarms(w.selfAsOwner(), until) })
		w.activateSessions(due)
	}
}

// activateSessions activates up to alarmsAtOnce of the sessions that are not active. Active
// sessions do not count, so that sessions whose alarms stay overdue hide no others.
func (w *Worker) activateSessions(ids []string) {
	activated := 0
	for _, id := range ids {
		if s := w.findSession(id); s != nil && s.isActive() {
			continue
		}
		var sum store.Summary
		w.cfg.View(func(st *store.Store) { sum, _ = st.Session(id) })
		if sum.Owner.GetWorker() != w.cfg.ID {
			continue
		}
		w.withSession(sum.ID, func(s *session) { s.enqueueOp(activateOp(sum)) })
		if activated++; activated == alarmsAtOnce {
			return
		}
	}
}

func (s *session) isActive() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.act != nil || s.busy || s.freeze != nil
}

// deactivateIfIdle drops the activation if no member is attached, unless the
// session has a listener, a queued call or an alarm that is due soon. s.mu is
// held.
func (s *session) deactivateIfIdle() {
	if s.act == nil || len(s.act.numbers) > 0 {
		return
	}
	const why = "no client is attached"
	// Disconnect the remaining clients, except listeners: the activation has no
	// attachment for them, so it would never serve them.
	for name, q := range s.members() {
		q.att.link.Bye(wire.Code_NOT_ATTACHED, why)
		s.removeClient(name)
	}
	if listeners := len(s.queues); listeners == 0 && len(s.calls) == 0 && !s.hasAlarmDueSoon() {
		s.deactivate(wire.Code_NOT_ATTACHED, why)
		return
	}
	if s.w.app.Hooks().Alarm {
		s.w.alarms.trackSession(s.id)
	}
}

// hasAlarmDueSoon reports whether an alarm is due within alarmAhead, in the
// activation or in a local state machine that lags behind the activation. s.mu
// is held.
func (s *session) hasAlarmDueSoon() bool {
	if !s.w.app.Hooks().Alarm {
		return false
	}
	soon := s.w.cfg.LogTime() + uint64(alarmAhead.Microseconds())
	if a := s.act.firstAlarm(); a != nil && a.GetDueUs() <= soon {
		return true
	}
	behind := false
	s.w.cfg.View(func(st *store.Store) {
		sum, ok := st.Session(s.id)
		behind = ok && sum.Change < s.act.change && sum.Alarm != 0 && sum.Alarm <= soon
	})
	return behind
}

// activateOp returns the operation that activates a session of this worker
// without attaching a client.
func activateOp(sum store.Summary) op {
	return op{
		build: func(s *session) []*wire.Command {
			if s.act != nil {
				return nil
			}
			return []*wire.Command{{Kind: &wire.Command_Claim{Claim: &wire.Claim{Session: s.id, Epoch: sum.Epoch, Owner: sum.Owner}}}}
		},
		before: func(s *session, res []*wire.Result) {
			if res[0].GetCode() == wire.Code_OK {
				s.w.live.beginEpoch(res[0], nil, false)
			}
		},
		done: func(s *session, res []*wire.Result, err error) {
			// On a refusal the session has another owner or has ended; the local
			// state machine will soon show that.
			if err != nil || res[0].GetCode() != wire.Code_OK || s.freeze != nil || sum.Owner.GetIncarnation() != s.w.Incarnation() {
				return
			}
			s.rebuildActivation(res[0])
			s.detachClientsWithoutStream()
		},
	}
}

// alarmTimer schedules the handler of a session's next alarm.
type alarmTimer struct {
	timer env.Timer
	// tried holds, by name, the alarms whose handlers have run but whose outcome
	// is not committed.
	tried map[string]alarmAttempt
}

type alarmAttempt struct {
	set     uint64        // log position at which the alarm was set; identifies this version of the alarm
	retryAt time.Duration // when the alarm may run again, by the worker's clock
	pause   time.Duration // delay between runs; 0 until a budget or quota refuses the handler's writes
	// outcome is set if the log will never accept the handler's writes. The
	// handler does not run again.
	outcome *wire.Reply
}

func (r *alarmTimer) stop() {
	if r.timer != nil {
		r.timer.Stop()
	}
	*r = alarmTimer{}
}

// takeNextBatch returns the next batch to run. Clients, alarms and calls of nodes
// take turns. s.mu is held.
func (s *session) takeNextBatch() *batch {
	next := [...]func() *batch{s.takeClientBatch, s.takeAlarmOrSetTimer, s.takeNodeCallBatch}
	for range next {
		s.turn = (s.turn + 1) % len(next)
		if b := next[s.turn](); b != nil {
			return b
		}
	}
	return nil
}

// takeAlarmOrSetTimer returns a batch for the first alarm if it is due. Otherwise it sets
// the timer.
func (s *session) takeAlarmOrSetTimer() *batch {
	if s.act == nil || !s.w.app.Hooks().Alarm {
		return nil
	}
	a, left := s.soonestAlarm()
	if a == nil {
		return nil
	}
	if s.alarmTimer.timer != nil {
		s.alarmTimer.timer.Stop()
	}
	if left > 0 {
		s.alarmTimer.timer = s.w.cfg.Clock.AfterFunc(left, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.wakeActor()
		})
		return nil
	}
	r := &request{origin: FromAlarm, method: a.GetName(), seq: a.GetSet(), payload: a.GetPayload(), again: a.GetDueUs() < s.act.since}
	t := s.alarmTimer.lastAttempt(a)
	t.retryAt = s.w.cfg.Clock.Now() + max(t.pause, alarmRetry)
	s.alarmTimer.recordAttempt(a, t)
	return &batch{s: s, act: s.act, reqs: []*request{r}, alarm: a, outcome: t.outcome}
}

// soonestAlarm returns the alarm that may run first, and the time until then.
// An alarm whose changes were refused does not delay other alarms, which may
// free space. s.mu is held.
func (s *session) soonestAlarm() (first *wire.Alarm, left time.Duration) {
	now, at := s.w.cfg.Clock.Now(), s.w.cfg.LogTime()
	for _, a := range s.act.alarms {
		in := time.Duration(int64(a.GetDueUs()-at)) * time.Microsecond
		if t := s.alarmTimer.lastAttempt(a); t.retryAt > now {
			in = max(in, t.retryAt-now)
		}
		if first == nil || in < left {
			first, left = a, in
		}
	}
	return first, left
}

// lastAttempt returns the record of an alarm's last run, or the zero value if
// the alarm has been set again since.
func (r *alarmTimer) lastAttempt(a *wire.Alarm) alarmAttempt {
	if t := r.tried[a.GetName()]; t.set == a.GetSet() {
		return t
	}
	return alarmAttempt{}
}

func (r *alarmTimer) recordAttempt(a *wire.Alarm, t alarmAttempt) {
	if r.tried == nil {
		r.tried = map[string]alarmAttempt{}
	}
	t.set = a.GetSet()
	r.tried[a.GetName()] = t
}

// runAlarm runs the handler and builds its command. It builds no command if
// this node stops serving the session: the next owner runs the alarm.
func (b *batch) runAlarm() {
	a := b.alarm
	w := b.invokeHandler(b.reqs[0], newOverlay(b.act, 1), "alarm "+a.GetName(), b.act.opener)
	if w == nil {
		return
	}
	if reply := w.GetReply(); reply.GetCode() != wire.Code_OK {
		b.s.w.cfg.Logger.Error("the handler of an alarm failed", "session", b.s.id, "alarm", a.GetName(), "code", reply.GetCode(), "err", reply.GetMessage())
	}
	w.Reply, w.Ran = nil, &wire.Alarm{Name: a.GetName(), Set: a.GetSet()}
	b.addWrite(w)
}

// handleAlarmResult handles the log's result for an alarm. s.mu is held.
func (b *batch) handleAlarmResult(res []*wire.Result, err error) {
	s := b.s
	if s.act != b.act {
		return
	}
	if err != nil {
		if code := wire.CodeOf(err); code == wire.Code_SHUTTING_DOWN {
			s.deactivate(code, "the node is shutting down: try another node")
		} else {
			b.handleAlarmRefusal(code, errorMessage(err))
		}
		return
	}
	if !b.applyResult(b.cmds[0], res[0]) {
		return
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		delete(s.alarmTimer.tried, b.alarm.GetName())
		if !s.stale {
			s.sendAllPushes()
		}
	case wire.Code_RETRY:
		// The alarm is not due yet in log time. Run it again when it is due.
		t := s.alarmTimer.lastAttempt(b.alarm)
		t.retryAt = s.w.cfg.Clock.Now() + time.Duration(b.alarm.GetDueUs()-res[0].GetTimeUs())*time.Microsecond
		s.alarmTimer.recordAttempt(b.alarm, t)
	default:
		b.handleAlarmRefusal(code, refusalMessage(code))
	}
}

// handleAlarmRefusal schedules a retry of the handler if the refusal is temporary.
// Otherwise the refusal becomes the handler's outcome. s.mu is held.
func (b *batch) handleAlarmRefusal(code wire.Code, why string) {
	s := b.s
	switch code {
	case wire.Code_OVERLOADED:
		// The log had no room. The retry that was scheduled with this run suffices.
	case wire.Code_BUDGET_EXCEEDED, wire.Code_QUOTA_EXCEEDED:
		t := s.alarmTimer.lastAttempt(b.alarm)
		if t.pause == 0 {
			s.w.cfg.Logger.Error("the writes of an alarm handler were refused; it runs again until there is room", "session", s.id, "alarm", b.alarm.GetName(), "why", why)
		}
		t.pause = min(max(2*t.pause, alarmRetry), alarmRetryMax)
		s.alarmTimer.recordAttempt(b.alarm, t)
	default:
		s.alarmTimer.recordAttempt(b.alarm, alarmAttempt{outcome: &wire.Reply{Code: code, Message: why}})
	}
}

// firstAlarm returns the alarm that is due first, or nil.
func (a *activation) firstAlarm() *wire.Alarm {
	if len(a.alarms) == 0 {
		return nil
	}
	return slices.MinFunc(a.alarms, func(x, y *wire.Alarm) int { return cmp.Compare(x.GetDueUs(), y.GetDueUs()) })
}

func alarmBytes(a *wire.Alarm) int { return store.EntryBytes(a.GetName(), a.GetPayload()) }

func (a *activation) dropAlarm(name string) {
	if i := slices.IndexFunc(a.alarms, func(x *wire.Alarm) bool { return x.GetName() == name }); i >= 0 {
		a.bytes -= alarmBytes(a.alarms[i])
		a.alarms = slices.Delete(a.alarms, i, i+1)
	}
}

// setAlarm applies an alarm change; res is the result of its command.
func (a *activation) setAlarm(c *wire.AlarmChange, res *wire.Result) {
	a.dropAlarm(c.GetName())
	if !c.GetCancel() {
		al := &wire.Alarm{Name: c.GetName(), DueUs: max(res.GetTimeUs(), 1) + c.GetAfterUs(), Payload: c.GetPayload(), Set: res.GetPosition()}
		a.bytes += alarmBytes(al)
		a.alarms = append(a.alarms, al)
	}
}
