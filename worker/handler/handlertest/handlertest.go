// Package handlertest runs handlers on a session in memory, without a worker or a log. The package is not a stable API.
package handlertest

import (
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// Session is a handler.State in memory. The zero value is an empty session. It is not safe for concurrent use.
type Session struct {
	keys        values
	collections []*wire.Collection
	items       map[string]values // the items of each collection, by the collection's name
	timers      []*wire.Timer
	// Recorded and Attached are what RecordedMembers and AttachedMembers return. The test must keep both sorted by id.
	Recorded []*wire.Member
	Attached []handler.Member
	Expelled *wire.Expulsions
}

// values implements state.Ordered.
type values map[string][]byte

func (v values) Get(key string) ([]byte, bool) {
	value, ok := v[key]
	return value, ok
}

func (v values) Keys(from string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for _, key := range slices.Sorted(maps.Keys(v)) {
			if key >= from && !yield(key, v[key]) {
				return
			}
		}
	}
}

func (v values) change(key string, c handler.Change) {
	v[key] = c.GetValue()
	if c.GetDelete() {
		delete(v, key)
	}
}

// Get implements handler.State.
func (s *Session) Get(key string) ([]byte, bool) { return s.keys.Get(key) }

// Keys implements handler.State.
func (s *Session) Keys(from string) iter.Seq2[string, []byte] { return s.keys.Keys(from) }

// Collections implements handler.State.
func (s *Session) Collections() []*wire.Collection { return s.collections }

// Items implements handler.State.
func (s *Session) Items(collection string) (state.Ordered, error) { return s.items[collection], nil }

// Bytes implements handler.State.
func (s *Session) Bytes() (n int) {
	for key, value := range s.keys {
		n += len(key) + len(value) + wire.EntryOverheadBytes
	}
	for _, t := range s.timers {
		n += state.TimerBytes(t)
	}
	return n
}

// Timer implements handler.State.
func (s *Session) Timer(id *wire.TimerID) *wire.Timer {
	for _, t := range s.timers {
		if t.GetId().Equal(id) {
			return t
		}
	}
	return nil
}

// Timers implements handler.State.
func (s *Session) Timers() iter.Seq[*wire.Timer] { return slices.Values(s.timers) }

// RecordedMembers implements handler.State.
func (s *Session) RecordedMembers() iter.Seq[*wire.Member] { return slices.Values(s.Recorded) }

// Expulsions implements handler.State.
func (s *Session) Expulsions() *wire.Expulsions { return s.Expelled }

// IsNew implements handler.State.
func (*Session) IsNew() bool { return false }

// Attributes implements handler.State.
func (*Session) Attributes() wire.Attributes { return wire.DefaultAttributes }

// AttachedMembers implements handler.State.
func (s *Session) AttachedMembers() []handler.Member { return s.Attached }

// Apply applies a Write's changes of keys, items and timers, at log time 0.
func (s *Session) Apply(w *wire.Write) {
	if s.keys == nil {
		s.keys, s.items = values{}, map[string]values{}
	}
	for _, c := range w.GetChanges() {
		s.keys.change(c.GetKey(), c)
	}
	s.collections = state.CollectionsAfter(s.collections, w.ResolvedCollections())
	for _, c := range w.ResolvedCollections() {
		if c.GetClear() || s.items[c.GetName()] == nil {
			s.items[c.GetName()] = values{}
		}
		for _, item := range c.GetItems() {
			s.items[c.GetName()].change(item.GetKey(), item)
		}
	}
	for _, c := range w.GetTimers() {
		old := s.Timer(c.GetId())
		s.timers = slices.DeleteFunc(s.timers, func(t *wire.Timer) bool { return t == old })
		if t := state.TimerAfter(c, old, 0, 0); t != nil {
			s.timers = append(s.timers, t)
		}
	}
}

// Invoke runs a call of the guard's application on the session. If the handler succeeds, Invoke applies its effects to
// the session, and returns a Write with the effects and the reply. If the handler fails or panics, the session is
// unchanged.
func (s *Session) Invoke(guard *handler.Guard, call handler.Call) (_ *wire.Write, err error) {
	defer guard.RecoverPanic(call.Method, &err)
	tx := handler.NewOverlay(guard, s, 0).Begin(Request())
	defer tx.End()
	reply, err := guard.Invoke(tx, call)
	if err != nil {
		return nil, err
	}
	w, err := tx.Keep()
	if err == nil {
		w.Reply = &wire.Reply{Payload: reply}
		s.Apply(w)
	}
	return w, err
}

// Request returns a request for tests. Its session has the id "s", and its caller never gives up.
func Request() handler.Request {
	return handler.Request{Fence: handler.Fence{Session: "s", Epoch: 1, Client: "test", Seq: 1}, Caller: patientCaller{}}
}

type patientCaller struct{}

func (patientCaller) Context() context.Context     { return context.Background() }
func (patientCaller) Interrupted() <-chan struct{} { return nil }
func (patientCaller) Protect(bool) error           { return nil }
func (patientCaller) Traceparent() string          { return "" }
func (patientCaller) ConfirmMethod(string)         {}
