package app

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// An alarm or a task may outlive its handler, as when a deploy renames the handler. Such work waits for a while, because an
// app that has the handler may be about to start. Then it fails like any other work.

const (
	// missingHandlerWait is how long work waits for a handler that no connected app of its type has.
	missingHandlerWait = 5 * time.Minute
	// absenceLapse is the time without an attempt after which work no longer counts as waiting. Its owner tries every second.
	absenceLapse = 15 * time.Second
)

// absence names a handler for which a session waits. kind is kindAlarm or kindTask.
type absence struct{ session, kind, name string }

// attempts holds the times of the first and the last attempt to find a handler.
type attempts struct{ first, last time.Time }

func (a attempts) hasLapsed() bool { return time.Since(a.last) > absenceLapse }
func (a attempts) isOverdue() bool { return a.last.Sub(a.first) >= missingHandlerWait }

// absences holds the work that waits for a handler.
type absences struct {
	mu      sync.Mutex
	of      map[absence]attempts
	sweptAt time.Time
}

// noteWait records an attempt that has found no handler, and reports whether the work has waited long enough. It ignores
// hooks, which are in force only while an app has them.
func (s *absences) noteWait(session, kind, name string) (isOverdue bool) {
	if kind == kindTaskResult {
		kind = kindTask
	}
	if kind != kindAlarm && kind != kindTask {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.of == nil {
		s.of = map[absence]attempts{}
	}
	if now.Sub(s.sweptAt) > absenceLapse {
		s.sweptAt = now
		maps.DeleteFunc(s.of, func(_ absence, a attempts) bool { return a.hasLapsed() })
	}
	key := absence{session, kind, name}
	a := s.of[key]
	if a.hasLapsed() {
		a.first = now
	}
	a.last = now
	s.of[key] = a
	return a.isOverdue()
}

// examples returns one absence for each handler for which work waits, by the handler's description.
func (s *absences) examples() map[string]absence {
	s.mu.Lock()
	defer s.mu.Unlock()
	examples := map[string]absence{}
	for key, a := range s.of {
		if !a.hasLapsed() && !a.isOverdue() {
			typ, _ := typeOf(key.session)
			examples[fmt.Sprintf("the %s %q of %s", key.kind, key.name, typ)] = key
		}
	}
	return examples
}

// MissingHandlers describes the handlers for which work waits although apps of its type are connected.
func (p *Pool) MissingHandlers() (handlers []string) {
	for description, a := range p.absences.examples() {
		if _, err := p.choose(a.session, a.kind, a.name); err == errNoHandler {
			handlers = append(handlers, description)
		}
	}
	slices.Sort(handlers)
	return handlers
}

func errMissingHandler(name string) error {
	return handler.PermanentError{
		Err: wire.Errorf(wire.Code_UNKNOWN_METHOD, "for %v, no app of the session's type has had the handler %q", missingHandlerWait, name),
	}
}
