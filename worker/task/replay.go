package task

import (
	"encoding/json"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

const (
	// pageBytes is the size at which a page of outcomes for an app is full.
	pageBytes = 1 << 20
	// passedMax bounds handler.Outcome.Passed, so that it fits an item beside the largest result.
	passedMax = 100
)

// replay is the journal as an attempt has read it at its start, and how much of it the attempt has passed again.
type replay struct {
	// order has the keys with an outcome that are not in a page yet, the oldest first.
	order []string
	// outcomes has all keys with an outcome. The value is nil once it was handed out, so that a long attempt does not
	// hold its journal in memory.
	outcomes map[string]json.RawMessage
	// expected has the keys that earlier attempts have reached and this attempt has not, with their Outcome.Order.
	expected map[string]uint64
	// early has the waits that have a value, and that no attempt has reached yet, with their Outcome.Order.
	early map[string]uint64
	// passed has the Outcome.Order of the early waits that this attempt has reached, until the journal records that.
	passed []uint64
	// reached has the names that earlier attempts have reached.
	reached []string
	// names has the names that the journal or this attempt has used. The value is true if this attempt has.
	names map[string]bool
}

func newReplay(entries []handler.JournalEntry) *replay {
	r := &replay{
		outcomes: map[string]json.RawMessage{},
		expected: map[string]uint64{},
		early:    map[string]uint64{},
		names:    map[string]bool{},
	}
	wasPassed := map[uint64]bool{}
	for _, e := range entries {
		for _, order := range e.Passed {
			wasPassed[order] = true
		}
	}
	for _, e := range entries {
		r.names[wire.StepName(e.Key)] = false
		if !e.Early || wasPassed[e.Order] {
			r.expected[e.Key] = e.Order
			r.reached = append(r.reached, wire.StepName(e.Key))
		} else {
			r.early[e.Key] = e.Order
		}
		if !e.Pending {
			r.order = append(r.order, e.Key)
			r.outcomes[e.Key] = e.Encode()
		}
	}
	return r
}

// reach notes that the task has asked for a key. It reports false if the task has used the key's name before.
func (r *replay) reach(key string) bool {
	name := wire.StepName(key)
	if r.names[name] {
		return false
	}
	r.names[name] = true
	delete(r.expected, key)
	if order, ok := r.early[key]; ok {
		r.passed = append(r.passed, order)
		delete(r.early, key)
	}
	return true
}

// nextPassed returns the value for the next handler.Outcome.Passed. What does not fit is left for later outcomes.
func (r *replay) nextPassed() []uint64 { return r.passed[:min(len(r.passed), passedMax)] }

// dropPassed notes that the journal has the result of nextPassed.
func (r *replay) dropPassed() { r.passed = r.passed[len(r.nextPassed()):] }

func (r *replay) hasOutcome(key string) bool {
	_, ok := r.outcomes[key]
	return ok
}

// takeOutcome returns the outcome of a key. It returns nil if the key has none, or if it was handed out before.
func (r *replay) takeOutcome(key string) json.RawMessage {
	outcome := r.outcomes[key]
	if outcome != nil {
		r.outcomes[key] = nil
	}
	return outcome
}

// takePage returns the oldest outcomes that were not handed out yet, by key.
func (r *replay) takePage() map[string]json.RawMessage {
	page := map[string]json.RawMessage{}
	for size := 0; len(r.order) > 0 && size < pageBytes; r.order = r.order[1:] {
		key := r.order[0]
		if outcome := r.takeOutcome(key); outcome != nil {
			page[key] = outcome
			size += len(key) + len(outcome)
		}
	}
	return page
}

// firstExpected returns the oldest key that earlier attempts have reached and this attempt has not, or "".
func (r *replay) firstExpected() (first string) {
	for key, order := range r.expected {
		if first == "" || order < r.expected[first] {
			first = key
		}
	}
	return first
}

// hasNew reports whether one of the keys has no outcome.
func (r *replay) hasNew(keys []string) bool {
	return slices.ContainsFunc(keys, func(key string) bool { return !r.hasOutcome(key) })
}
