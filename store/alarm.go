package store

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// alarm is a wire.Alarm. Its name and the position at which it was set identify it, so
// that it takes effect once: running it removes it, and setting it again gives it a new
// position.
type alarm struct {
	name    string
	dueUS   uint64
	payload []byte
	set     uint64
	state   []byte // opaque
	kept    bool   // it holds a failure that waits for an operator
	// runner and token identify the running attempt of a task. token is 0 if there is none.
	runner owner
	token  uint64
	sum    uint64
}

func (a *alarm) size() int { return AlarmBytes(a.name, a.payload, a.state) }

// AlarmStateFreeBytes of an alarm's state are not charged. Recording a failure may add as many, and is never
// refused for lack of space (S9); see recordsFailureOnly.
const AlarmStateFreeBytes = 384

// AlarmBytes returns the bytes that an alarm counts towards wire.StateBytesMax and the byte budget.
func AlarmBytes(name string, payload, state []byte) int {
	return EntryBytes(name, payload) + max(0, len(state)-AlarmStateFreeBytes)
}

func (a *alarm) proto() *wire.Alarm {
	p := &wire.Alarm{Name: a.name, DueUs: a.dueUS, Payload: a.payload, Set: a.set, State: a.state, Kept: a.kept}
	if a.token != 0 {
		p.Attempt = &wire.Attempt{Runner: a.runner.proto(), Token: a.token}
	}
	return p
}

// alarmOf returns the alarm that a change sets, without its time. r is the row before the Write.
func (r *row) alarmOf(c *wire.AlarmChange) alarm {
	a := alarm{name: c.GetName(), payload: c.GetPayload(), state: c.GetState(), kept: c.GetKept(), runner: ownerOf(c.GetAttempt().GetRunner()), token: c.GetAttempt().GetToken()}
	if i, ok := r.findAlarm(a.name); ok && c.GetKeepPayload() {
		a.payload = r.alarms[i].payload
	}
	return a
}

// AlarmDueUS returns the log time at which the alarm is due that c sets at log time nowUS.
func AlarmDueUS(c *wire.AlarmChange, nowUS uint64) uint64 {
	return cmp.Or(c.GetDueUs(), saturatingAdd(max(nowUS, 1), c.GetAfterUs()))
}

func (r *row) findAlarm(name string) (int, bool) {
	return slices.BinarySearchFunc(r.alarms, name, func(a alarm, n string) int { return strings.Compare(a.name, n) })
}

// nextAlarmUS returns when the first alarm is due, or 0 if there is none.
func (r *row) nextAlarmUS() uint64 {
	if len(r.alarms) == 0 {
		return 0
	}
	return slices.MinFunc(r.alarms, func(a, b alarm) int { return cmp.Compare(a.dueUS, b.dueUS) }).dueUS
}

func (r *row) addAlarm(h *hasher, a alarm) {
	i, _ := r.findAlarm(a.name)
	a.sum = h.hashAlarm(r, &a)
	r.stateBytes += a.size()
	r.chargeBytes(a.size())
	r.replacePartHash(0, a.sum)
	r.alarms = slices.Insert(r.alarms, i, a)
}

func (r *row) dropAlarm(name string) {
	i, ok := r.findAlarm(name)
	if !ok {
		return
	}
	a := &r.alarms[i]
	r.stateBytes -= a.size()
	r.releaseBytes(a.size())
	r.replacePartHash(a.sum, 0)
	r.alarms = slices.Delete(r.alarms, i, i+1)
}

// setAlarms applies a Write's alarm changes, and starts or stops the TTL accordingly.
func (s *Store) setAlarms(r *row, ran *wire.Alarm, changes []*wire.AlarmChange) {
	set := make([]alarm, len(changes))
	for i, c := range changes {
		set[i] = r.alarmOf(c)
		set[i].dueUS, set[i].set = AlarmDueUS(c, s.timeUS), s.position
	}
	if ran != nil {
		r.dropAlarm(ran.GetName())
	}
	for i, c := range changes {
		r.dropAlarm(c.GetName())
		if !c.GetCancel() {
			r.addAlarm(&s.h, set[i])
		}
	}
	if r.hasClientOrAlarm() == (r.expiresUS != 0) {
		r.resetTTL(s.timeUS)
	}
}

// alarmGrowth returns by how many alarms, and by how many bytes, a Write makes the row
// larger, apart from the two alarms that are never refused.
func (r *row) alarmGrowth(ran *wire.Alarm, changes []*wire.AlarmChange) (count, bytes int) {
	after := map[string]int{}
	if ran != nil {
		after[ran.GetName()] = 0
	}
	for _, c := range changes {
		after[c.GetName()] = 0
		if !c.GetCancel() {
			a := r.alarmOf(c)
			after[c.GetName()] = a.size()
		}
	}
	delete(after, wire.MembersAlarm)
	delete(after, wire.CloseAlarm)
	for name, size := range after { // sums: order does not matter
		if size > 0 {
			count++
			bytes += size
		}
		if i, ok := r.findAlarm(name); ok {
			count--
			bytes -= r.alarms[i].size()
		}
	}
	return count, bytes
}

// recordsFailureOnly reports whether a Write, whose alarms grow by the given bytes, only notes in an alarm that the
// alarm's handler has failed. A task's result may have used up the free bytes of the alarm's state.
func recordsFailureOnly(c *wire.Write, grown int) bool {
	if c.GetRan() == nil || len(c.GetAlarms()) != 1 || len(c.GetChanges())+len(c.GetPushes())+len(c.GetSends()) > 0 {
		return false
	}
	a := c.GetAlarms()[0]
	return a.GetName() == c.GetRan().GetName() && a.GetKeepPayload() && a.GetAttempt() == nil && 0 < grown && grown <= AlarmStateFreeBytes
}

func checkAlarms(changes []*wire.AlarmChange) wire.Code {
	if len(changes) > 2*wire.AlarmsMax {
		return wire.Code_TOO_MANY
	}
	for _, c := range changes {
		switch {
		case c.GetName() == "" || len(c.GetName()) > wire.KeyBytesMax:
			return wire.Code_BAD_KEY
		case len(c.GetPayload()) > wire.ValueBytesMax:
			return wire.Code_VALUE_TOO_LARGE
		case c.GetAfterUs() > uint64(wire.AlarmDelayMax/time.Microsecond), c.GetAttempt() != nil && c.GetAttempt().GetToken() == 0:
			return wire.Code_BAD_REQUEST
		}
	}
	return wire.Code_OK
}

func (r *row) loadAlarms(h *hasher, list []*wire.Alarm) error {
	for i, p := range list {
		if p.GetName() == "" || i > 0 && p.GetName() <= list[i-1].GetName() || len(list) > wire.AlarmsMax+2 {
			return errContentf("alarms out of order, or too many")
		}
		r.addAlarm(h, alarm{
			name: p.GetName(), dueUS: p.GetDueUs(), payload: p.GetPayload(), set: p.GetSet(),
			state: p.GetState(), kept: p.GetKept(), runner: ownerOf(p.GetAttempt().GetRunner()), token: p.GetAttempt().GetToken(),
		})
	}
	return nil
}

// DueAlarms returns the ids of an owner's sessions whose first alarm is due between two log
// times, inclusive, the most urgent first.
func (s *Store) DueAlarms(o *wire.Owner, fromUS, untilUS uint64) (ids []string) {
	g := s.byOwner[ownerOf(o)]
	if g == nil {
		return nil
	}
	g.alarms.Ascend(deadline{us: fromUS}, func(d deadline) bool {
		if d.us <= untilUS {
			ids = append(ids, d.id)
		}
		return d.us <= untilUS
	})
	return ids
}
