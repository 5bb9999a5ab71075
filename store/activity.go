package store

// actor is the source of a write: a user of the keyspace, or the sessions.
type actor struct {
	prefix   string
	sessions bool
}

// activity remembers the last two actors that wrote, the latest first. It is a hint for
// gateways and not part of the replicated state: no rule reads it, and snapshots omit
// it.
type activity [2]struct {
	actor
	atUS uint64
	seen bool
}

func (a *activity) recordWrite(by actor, nowUS uint64) {
	if a[0].actor != by {
		a[1] = a[0]
	}
	a[0].actor, a[0].atUS, a[0].seen = by, nowUS, true
}

// OthersWrote reports whether a session, or a user of the keyspace with another prefix, has
// written since a log time.
func (s *Store) OthersWrote(prefix string, sinceUS uint64) bool {
	other := s.activity[0]
	if other.actor == (actor{prefix: prefix}) {
		other = s.activity[1]
	}
	return other.seen && other.atUS >= sinceUS
}
