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

// An alarm or a task may outlive its handler, for example when a deploy renames the handler. The alarm or task then
// waits for missingHandlerWait, because an app that has the handler may be about to start. After that wait it fails
// with UNKNOWN_METHOD.

const (
	// missingHandlerWait is how long an alarm or a task waits for its handler, while apps of the session's type are
	// connected but none of them has the handler.
	missingHandlerWait = 5 * time.Minute
	// absenceLapse is how long the record of a missing handler lasts after the last attempt to find the handler. The
	// session's owner tries every second, so a longer gap means that the alarm or task is no longer waiting here.
	absenceLapse = 15 * time.Second
)

// absence identifies an alarm handler or a task that a session needs, and that no connected app has. The field kind is
// kindAlarm, kindTask or kindStreamClose.
type absence struct{ session, kind, name string }

// attempts holds the times of the first and the last failed attempt to find an app that has a certain handler.
type attempts struct{ first, last time.Time }

func (a attempts) hasLapsed() bool { return time.Since(a.last) > absenceLapse }
func (a attempts) isOverdue() bool { return a.last.Sub(a.first) >= missingHandlerWait }

// absences records which alarms and tasks are waiting for a handler that no connected app has, and since when.
type absences struct {
	mu      sync.Mutex
	of      map[absence]attempts
	sweptAt time.Time
}

// noteWait records that no connected app has the handler of an alarm, a task, a task's result or a closed stream. It reports whether the
// handler has been missing for missingHandlerWait, so that the alarm or task must fail. For any other kind of handler,
// noteWait records nothing and returns false: a hook that no app has is simply not called.
func (s *absences) noteWait(session, kind, name string) (isOverdue bool) {
	if kind == kindTaskResult {
		kind = kindTask
	}
	if kind != kindAlarm && kind != kindTask && kind != kindStreamClose {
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

// examples returns one waiting session for each missing handler. The map's keys describe the handlers, such as `the
// alarm "remind" of cart`. Alarms and tasks that have stopped waiting are left out.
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

// MissingHandlers returns sorted descriptions, for operators, of the handlers that due alarms and tasks need but that
// no connected app has. It lists a handler only while some app of the session's type is connected.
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
