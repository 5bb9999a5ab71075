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

// Alarms run a handler at the session's owner at a log time. They are part of the session's
// row, so they move with it and survive its owner. The outcome of the handler and the end
// of the alarm are one command: that is why an alarm takes effect once.
//
// A session that is served here has a timer for its first alarm. One that no client is
// attached to is activated a moment before its alarm is due.

const (
	// alarmsEvery is how often the local state machine is asked which alarms are due soon.
	alarmsEvery = 100 * time.Millisecond
	// alarmAhead is how long before its alarm is due a session is activated, and how long
	// before it stays so without a client.
	alarmAhead = time.Second
	// alarmsAtOnce bounds the sessions that are looked at each time.
	alarmsAtOnce = 4096
	// alarmRetry is how soon a handler runs again whose outcome did not get into the log.
	// While the byte budget or a quota refuses it, the pauses double, up to alarmRetryMax: each run
	// costs an entry of the log.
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
		return wire.Errorf(wire.Code_VALUE_TOO_LARGE, "%s", refusal(wire.Code_VALUE_TOO_LARGE))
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

// alarms is what a worker keeps of sessions that are served for their alarms alone.
type alarms struct {
	mu sync.Mutex
	// alone are the sessions that are active without a client.
	alone map[string]bool
}

func (a *alarms) add(session string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.alone == nil {
		a.alone = make(map[string]bool)
	}
	a.alone[session] = true
}

func (a *alarms) take() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	ids := make([]string, 0, len(a.alone))
	for id := range a.alone {
		ids = append(ids, id)
	}
	clear(a.alone)
	return ids
}

// watchAlarms activates the sessions whose alarms are due soon, and lets go of those that
// nothing needs any more.
func (w *Worker) watchAlarms() {
	for env.Sleep(w.ctx, w.cfg.Clock, alarmsEvery) == nil {
		for _, id := range w.alarms.take() {
			if s := w.lookup(id); s != nil {
				s.mu.Lock()
				if s.busy || s.freeze != nil {
					w.alarms.add(id)
				} else {
					s.unattended()
				}
				s.mu.Unlock()
			}
		}
		if w.Incarnation() == 0 || w.Stalled() {
			continue
		}
		var due []store.Summary
		until := w.cfg.LogTime() + uint64(alarmAhead.Microseconds())
		w.cfg.View(func(st *store.Store) { due = st.DueAlarms(w.owner(), until, alarmsAtOnce) })
		for _, sum := range due {
			if s := w.lookup(sum.ID); s == nil || !s.active() {
				w.with(sum.ID, func(s *session) { s.enqueue(wakeOp(sum)) })
			}
		}
	}
}

func (s *session) active() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.act != nil || s.busy || s.freeze != nil
}

// unattended drops the activation if no client is attached, unless one listens, a call waits,
// an alarm is due soon, or the local state machine does not know yet that none is. s.mu is held.
func (s *session) unattended() {
	if s.act == nil || len(s.act.numbers) > 0 {
		return
	}
	const why = "no client is attached"
	for name, q := range s.members() { // they would never be served
		q.att.link.Bye(wire.Code_NOT_ATTACHED, why)
		s.remove(name)
	}
	if listeners := len(s.queues); listeners == 0 && len(s.calls) == 0 && !s.alarmSoon() {
		s.drop(wire.Code_NOT_ATTACHED, why)
		return
	}
	if s.w.app.Hooks().Alarm {
		s.w.alarms.add(s.id)
	}
}

func (s *session) alarmSoon() bool {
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

// wakeOp activates a session of this worker that no client is attached to.
func wakeOp(sum store.Summary) op {
	return op{
		build: func(s *session) []*wire.Command {
			if s.act != nil {
				return nil
			}
			return []*wire.Command{{Kind: &wire.Command_Claim{Claim: &wire.Claim{Session: s.id, Epoch: sum.Epoch, Owner: sum.Owner}}}}
		},
		before: func(s *session, res []*wire.Result) {
			if res[0].GetCode() == wire.Code_OK {
				s.w.beginEpoch(res[0], nil, false)
			}
		},
		done: func(s *session, res []*wire.Result, err error) {
			// Refused: the session has another owner, or is no more, as the local state
			// machine is about to learn.
			if err != nil || res[0].GetCode() != wire.Code_OK || s.freeze != nil || sum.Owner.GetIncarnation() != s.w.Incarnation() {
				return
			}
			s.remake(res[0])
			s.detachOrphans()
		},
	}
}

// ringer starts the handler of a session's next alarm in time.
type ringer struct {
	timer env.Timer
	// tried are the alarms whose handlers have run, and whose outcome is not in the log, by
	// name.
	tried map[string]tried
}

type tried struct {
	set   uint64        // as in wire.Alarm
	again time.Duration // when the alarm may run again, by the worker's clock
	pause time.Duration // between runs; 0: no budget or quota has refused it
	// outcome is set where the log will never take what the handler wrote. The handler does
	// not run again.
	outcome *wire.Reply
}

func (r *ringer) stop() {
	if r.timer != nil {
		r.timer.Stop()
	}
	*r = ringer{}
}

// nextTurn returns the handlers that are to run next. Clients, alarms and other nodes take
// turns. s.mu is held.
func (s *session) nextTurn() *group {
	next := [...]func() *group{s.nextGroup, s.nextAlarm, s.nextCall}
	for range next {
		s.turn = (s.turn + 1) % len(next)
		if g := next[s.turn](); g != nil {
			return g
		}
	}
	return nil
}

// nextAlarm returns the first alarm if it is due. If not, it sets the timer.
func (s *session) nextAlarm() *group {
	if s.act == nil || !s.w.app.Hooks().Alarm {
		return nil
	}
	a, left := s.soonestAlarm()
	if a == nil {
		return nil
	}
	if s.ringer.timer != nil {
		s.ringer.timer.Stop()
	}
	if left > 0 {
		s.ringer.timer = s.w.cfg.Clock.AfterFunc(left, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.kick()
		})
		return nil
	}
	r := &request{origin: FromAlarm, method: a.GetName(), seq: a.GetSet(), payload: a.GetPayload(), again: a.GetDueUs() < s.act.since}
	t := s.ringer.of(a)
	t.again = s.w.cfg.Clock.Now() + max(t.pause, alarmRetry)
	s.ringer.note(a, t)
	return &group{s: s, act: s.act, reqs: []*request{r}, alarm: a, outcome: t.outcome}
}

// soonestAlarm returns the alarm that may run first, and in how long: an alarm whose changes were
// refused does not hold up others, which may make room. s.mu is held.
func (s *session) soonestAlarm() (first *wire.Alarm, left time.Duration) {
	now, at := s.w.cfg.Clock.Now(), s.w.cfg.LogTime()
	for _, a := range s.act.alarms {
		in := time.Duration(int64(a.GetDueUs()-at)) * time.Microsecond
		if t := s.ringer.of(a); t.again > now {
			in = max(in, t.again-now)
		}
		if first == nil || in < left {
			first, left = a, in
		}
	}
	return first, left
}

// of returns what is known of an alarm's last run, if it is still set as it was then.
func (r *ringer) of(a *wire.Alarm) tried {
	if t := r.tried[a.GetName()]; t.set == a.GetSet() {
		return t
	}
	return tried{}
}

func (r *ringer) note(a *wire.Alarm, t tried) {
	if r.tried == nil {
		r.tried = map[string]tried{}
	}
	t.set = a.GetSet()
	r.tried[a.GetName()] = t
}

// runAlarm runs the handler and makes its command. There is none if this node stops serving
// the session: the next owner runs the alarm.
func (g *group) runAlarm() {
	a := g.alarm
	w := g.invoke(g.reqs[0], newOverlay(g.act, 1), "alarm "+a.GetName(), g.act.opener)
	if w == nil {
		return
	}
	if reply := w.GetReply(); reply.GetCode() != wire.Code_OK {
		g.s.w.cfg.Logger.Error("the handler of an alarm failed", "session", g.s.id, "alarm", a.GetName(), "code", reply.GetCode(), "err", reply.GetMessage())
	}
	w.Reply, w.Ran = nil, &wire.Alarm{Name: a.GetName(), Set: a.GetSet()}
	g.addWrite(w)
}

// resolveAlarm takes the log's answer. s.mu is held.
func (g *group) resolveAlarm(res []*wire.Result, err error) {
	s := g.s
	if s.act != g.act {
		return
	}
	if err != nil {
		if code := wire.CodeOf(err); code == wire.Code_SHUTTING_DOWN {
			s.drop(code, "the node stops: ask another one")
		} else {
			g.alarmRefused(code, message(err))
		}
		return
	}
	if !g.record(g.cmds[0], res[0]) {
		return
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		delete(s.ringer.tried, g.alarm.GetName())
		if !s.stale {
			s.sendAllPushes()
		}
	case wire.Code_RETRY: // not due yet by the log's time
		t := s.ringer.of(g.alarm)
		t.again = s.w.cfg.Clock.Now() + time.Duration(g.alarm.GetDueUs()-res[0].GetTimeUs())*time.Microsecond
		s.ringer.note(g.alarm, t)
	default:
		g.alarmRefused(code, refusal(code))
	}
}

// alarmRefused has the handler run again where the log may take what it writes later. Otherwise
// the refusal is the handler's outcome. s.mu is held.
func (g *group) alarmRefused(code wire.Code, why string) {
	s := g.s
	switch code {
	case wire.Code_OVERLOADED: // the log had no room
	case wire.Code_BUDGET_EXCEEDED, wire.Code_QUOTA_EXCEEDED:
		t := s.ringer.of(g.alarm)
		if t.pause == 0 {
			s.w.cfg.Logger.Error("what the handler of an alarm wrote was refused; it runs again until there is room", "session", s.id, "alarm", g.alarm.GetName(), "why", why)
		}
		t.pause = min(max(2*t.pause, alarmRetry), alarmRetryMax)
		s.ringer.note(g.alarm, t)
	default:
		s.ringer.note(g.alarm, tried{outcome: &wire.Reply{Code: code, Message: why}})
	}
}

// firstAlarm returns the alarm that is due first, nil if there is none.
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

// setAlarm makes a change whose command had the result res.
func (a *activation) setAlarm(c *wire.AlarmChange, res *wire.Result) {
	a.dropAlarm(c.GetName())
	if !c.GetCancel() {
		al := &wire.Alarm{Name: c.GetName(), DueUs: max(res.GetTimeUs(), 1) + c.GetAfterUs(), Payload: c.GetPayload(), Set: res.GetPosition()}
		a.bytes += alarmBytes(al)
		a.alarms = append(a.alarms, al)
	}
}
