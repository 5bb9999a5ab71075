package store

import (
	"math"

	"github.com/baton-cluster/baton/internal/wire"
)

// An application raises its state version when older builds cannot read the state that it writes. A
// session gets no owner with a lower version than its own (S13). If there is no other worker, it
// stays with its owner, or without one.

// anyStateVersion is at or above all state versions.
const anyStateVersion = math.MaxUint32

// canRead reports whether the application of a valid owner can read the session.
func (s *Store) canRead(o owner, r *row) bool {
	return s.worker(o.worker).stateVersion >= r.stateVersion
}

// NewestReadableVersion returns the highest state version of the active workers or, if there is none,
// of the drained workers. Without such workers, versions are not the reason why a session has no
// owner, and it returns the highest possible version.
func (s *Store) NewestReadableVersion() uint32 {
	active, drained := int64(-1), int64(-1)
	s.workers.Scan(func(w *worker) bool {
		switch {
		case w.state == wire.WorkerState_WORKER_STATE_ACTIVE:
			active = max(active, int64(w.stateVersion))
		case w.state == wire.WorkerState_WORKER_STATE_DRAINING && !w.untilRegister:
			drained = max(drained, int64(w.stateVersion))
		}
		return true
	})
	switch {
	case active >= 0:
		return uint32(active)
	case drained >= 0:
		return uint32(drained)
	}
	return anyStateVersion
}

// UnreadableSessions counts the sessions that have no valid owner and wait for a worker that can read
// them.
func (s *Store) UnreadableSessions() int {
	return s.countUnreadable(func(o owner) bool { return !s.isValidOwner(o) })
}

// OwnsOnlyUnreadable reports whether a worker has sessions, under any incarnation, and no active worker
// can read any of them. Its drain cannot continue then.
func (s *Store) OwnsOnlyUnreadable(worker string) bool {
	n := s.countUnreadable(func(o owner) bool { return o.worker == worker })
	return n > 0 && uint64(n) == s.countSessionsOf(worker)
}

func (s *Store) countUnreadable(match func(owner) bool) (n int) {
	newest := s.NewestReadableVersion()
	for o, g := range s.byOwner { // a sum: order does not matter
		if match(o) {
			n += g.countNewerThan(newest)
		}
	}
	return n
}

// countNewerThan counts the sessions with a state version above version.
func (g *ownerIndex) countNewerThan(version uint32) (n int) {
	for v, count := range g.versions { // a sum: order does not matter
		if v > version {
			n += count
		}
	}
	return n
}
