package handler

import (
	"log/slog"
	"maps"
	"sync"
	"time"
)

// An alarm, a task or a stream may outlive its handler, for example when a deploy renames the handler or is rolled back.
// The work then waits for MissingHandlerWait, because code that has the handler may be about to start. After that wait
// it fails with UNKNOWN_METHOD. That holds for the handlers of apps, and for those of a node's own build.

const (
	// MissingHandlerWait is how long work waits for its handler.
	MissingHandlerWait = 5 * time.Minute
	// absenceLapse is how long the record of a missing handler lasts after the last attempt to find the handler. The
	// session's owner tries every few seconds, so a longer gap means that the work is no longer waiting here.
	absenceLapse = 15 * time.Second
)

// Absence identifies a handler that a session needs, and that is missing.
type Absence struct {
	Session, Kind, Name string
	// Description names the handler for operators, such as `the alarm "remind" of cart`. It is the same for all sessions.
	Description string
}

// searches holds the times of the first and the last failed attempt to find a handler.
type searches struct{ first, last time.Duration }

func (s searches) hasLapsed(now time.Duration) bool { return now-s.last > absenceLapse }
func (s searches) isOverdue() bool                  { return s.last-s.first >= MissingHandlerWait }

// Absences records which work is waiting for a missing handler, and since when. All times are those of one env.Clock.
// The zero value is ready to use, and safe for concurrent use.
type Absences struct {
	mu      sync.Mutex
	of      map[Absence]searches
	logged  map[string]time.Duration // when each description was logged
	sweptAt time.Duration
}

// NoteWait records that a handler was not found. It reports whether the handler has been missing for
// MissingHandlerWait, so that the work must fail. It logs each handler once in that time, however many sessions need it.
func (s *Absences) NoteWait(a Absence, now time.Duration, log *slog.Logger) (isOverdue bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.of == nil {
		s.of = map[Absence]searches{}
		s.logged = map[string]time.Duration{}
	}
	if now-s.sweptAt > absenceLapse {
		s.sweptAt = now
		maps.DeleteFunc(s.of, func(_ Absence, times searches) bool { return times.hasLapsed(now) })
		maps.DeleteFunc(s.logged, func(_ string, at time.Duration) bool { return now-at > MissingHandlerWait })
	}
	times, exists := s.of[a]
	if !exists || times.hasLapsed(now) {
		times.first = now
	}
	times.last = now
	s.of[a] = times
	if _, isLogged := s.logged[a.Description]; !isLogged && !times.isOverdue() {
		s.logged[a.Description] = now
		log.Warn("work waits for a missing handler: deploy code that has it", "handler", a.Description, "session", a.Session)
	}
	return times.isOverdue()
}

// Restart makes the wait for a handler begin again with the next NoteWait.
func (s *Absences) Restart(a Absence) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.of, a)
}

// Examples returns one waiting session for each missing handler, by the handler's description. Work that has stopped
// waiting is left out.
func (s *Absences) Examples(now time.Duration) map[string]Absence {
	s.mu.Lock()
	defer s.mu.Unlock()
	examples := map[string]Absence{}
	for a, times := range s.of {
		if !times.hasLapsed(now) && !times.isOverdue() {
			examples[a.Description] = a
		}
	}
	return examples
}
