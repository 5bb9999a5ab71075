package worker

import (
	"slices"
	"strings"
	"sync"

	"github.com/baton-cluster/baton/store/state"
)

// largeTypesMax bounds the warnings about large states, because clients may choose the ids of sessions.
const largeTypesMax = 64

// largeTypes holds the session types of whose large state the node has warned.
type largeTypes struct {
	mu    sync.Mutex
	names []string
}

// add reports whether it has added the type.
func (l *largeTypes) add(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.names) == largeTypesMax || slices.Contains(l.names, name) {
		return false
	}
	l.names = append(l.names, name)
	return true
}

// warnOfLargeState logs the first session of each type whose keys have outgrown state.SmallBytesMax. `baton dev` shows
// that line. s.mu is held.
func (s *session) warnOfLargeState() {
	size := s.act.bytes
	if size <= state.SmallBytesMax {
		return
	}
	for _, t := range s.act.timers {
		size -= state.TimerBytes(t)
	}
	if name, _, ok := strings.Cut(s.id, ":"); ok && size > state.SmallBytesMax && s.w.largeTypes.add(name) {
		s.w.cfg.Logger.Warn(
			"a state has passed 16 KiB, which makes calls slower: keep what grows in a list or a map",
			"session_type", name, "session", s.id,
		)
	}
}
