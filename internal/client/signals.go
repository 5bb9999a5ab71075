package client

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/topic"
)

// A client sends at most signalsPerPeriod signals in a signalPeriod. Of those beyond, and of those that find no owner, it keeps
// the newest of each name.
const (
	signalPeriod     = 20 * time.Millisecond
	signalsPerPeriod = 16
)

// signalSender is the part of a sessionMachine that sends signals. Each is sent once or never.
type signalSender struct {
	wants    bool         // the application receives signals
	presence *wire.Signal // the last that the application has set
	unsent   []*wire.Signal
	refusals map[string]error // that the application has not seen
	sent     int              // in the period
	periodTo time.Duration
}

func (t *signalSender) hold(s *wire.Signal) {
	if i := slices.IndexFunc(t.unsent, func(old *wire.Signal) bool { return old.Name == s.Name }); i >= 0 {
		t.unsent[i] = s
	} else if len(t.unsent) < signalsPerPeriod || s.Name == "" {
		t.unsent = append(t.unsent, s)
	}
}

// submitSignal sends a signal, or a presence if it has no name.
func (m *sessionMachine) submitSignal(now time.Duration, s *wire.Signal) error {
	t := &m.signals
	if err := cmp.Or(m.ended, t.refusals[s.Name]); err != nil {
		delete(t.refusals, s.Name)
		return err
	}
	if s.Name == "" {
		t.presence = s
	}
	t.hold(s)
	m.flushSignals(now)
	return nil
}

func (m *sessionMachine) flushSignals(now time.Duration) {
	t := &m.signals
	if len(t.unsent) == 0 || m.serving == nil || m.state.frozen() {
		return
	}
	if now >= t.periodTo {
		t.sent, t.periodTo = 0, now+signalPeriod
	}
	for ; len(t.unsent) > 0 && t.sent < signalsPerPeriod; t.sent++ {
		m.out.send(m.serving, &wire.ClientFrame{Kind: &wire.ClientFrame_Signal{Signal: t.unsent[0]}})
		t.unsent = slices.Delete(t.unsent, 0, 1)
	}
	if len(t.unsent) > 0 {
		m.out.wakeAt(t.periodTo)
	}
}

// resumeSignals tells a new attachment what the former knew.
func (m *sessionMachine) resumeSignals(now time.Duration) {
	if m.signals.wants {
		m.wantSignals(0)
	}
	if p := m.signals.presence; len(p.GetPayload()) > 0 {
		m.signals.hold(p)
	}
	m.flushSignals(now)
}

func (m *sessionMachine) wantSignals(mark uint64) {
	m.signals.wants = true
	if m.serving != nil {
		m.out.send(m.serving, &wire.ClientFrame{Kind: &wire.ClientFrame_SignalsWanted{SignalsWanted: &wire.SignalsWanted{Mark: mark}}})
	}
}

// handleSignals passes on a frame of the owner. The signals of a former owner are dropped.
func (m *sessionMachine) handleSignals(r *route, f *wire.Signals) {
	if r != m.serving || f.GetEpoch() < m.epoch {
		return
	}
	if list := f.GetSignals(); len(list) == 1 && list[0].GetCode() != wire.Code_OK {
		if m.signals.refusals == nil || len(m.signals.refusals) >= signalsPerPeriod {
			m.signals.refusals = map[string]error{}
		}
		m.signals.refusals[list[0].GetName()] = wire.Errorf(list[0].GetCode(), "%s", list[0].GetMessage())
		return
	}
	m.out.add(action{kind: actSignals, route: r.id, signals: f})
}

// signalReceiver is the part of a runner that gives signals to the application.
type signalReceiver struct {
	onSignal   func(*wire.Signal)
	onPresence func([]*wire.Signal)
	others     map[string]*wire.Signal // by tab; only the goroutine of the callbacks uses it
}

// deliver runs the callbacks for a frame. An empty frame only reports the presence.
func (t signalReceiver) deliver(f *wire.Signals) {
	changed := f.GetAllPresence() || len(f.GetSignals()) == 0
	if f.GetAllPresence() {
		clear(t.others)
	}
	for _, s := range f.GetSignals() {
		switch {
		case s.GetName() == "" && len(s.GetPayload()) == 0:
			delete(t.others, s.GetTab())
		case s.GetName() == "":
			t.others[s.GetTab()] = s
		case t.onSignal != nil:
			t.onSignal(s)
		}
		changed = changed || s.GetName() == ""
	}
	if changed && t.onPresence != nil {
		t.onPresence(slices.SortedFunc(maps.Values(t.others), func(a, b *wire.Signal) int { return cmp.Compare(a.GetTab(), b.GetTab()) }))
	}
}

// OnSignal sets the function that is called with each signal, from the goroutine of OnPush.
func (s *Session) OnSignal(fn func(*wire.Signal)) {
	s.receiveSignals(func() { s.signals.onSignal = fn })
}

// OnPresence sets the function that is called with the presence of all other tabs after each change, from the goroutine of OnPush.
func (s *Session) OnPresence(fn func([]*wire.Signal)) {
	s.receiveSignals(func() {
		s.signals.onPresence = fn
		if s.signals.others != nil {
			s.queueEvent(action{kind: actSignals})
		}
	})
}

func (s *Session) receiveSignals(set func()) {
	s.do(func(time.Duration) {
		set()
		if s.signals.others == nil {
			s.signals.others = map[string]*wire.Signal{}
			s.machine.wantSignals(0)
		}
	})
}

// SendSignal sends a signal; see baton.Session.
func (s *Session) SendSignal(name string, payload []byte) error {
	if !topic.IsName(name) {
		return badRequest("the name of a signal has 1 to %d letters, digits, or any of _.-", topic.NameBytesMax)
	}
	return s.submitSignal(name, payload)
}

// SetPresence sets the client's presence; see baton.Session.
func (s *Session) SetPresence(payload []byte) error { return s.submitSignal("", payload) }

func (s *Session) submitSignal(name string, payload []byte) (err error) {
	switch {
	case s.listens:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "signals and presence need the permission call")
	case len(payload) > wire.SignalBytesMax:
		return wire.ErrSignalTooLarge
	}
	s.do(func(now time.Duration) {
		err = s.machine.submitSignal(now, &wire.Signal{Name: name, Payload: bytes.Clone(payload)})
	})
	return err
}
