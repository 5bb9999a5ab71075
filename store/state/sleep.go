package state

import "github.com/baton-cluster/baton/store/table"

// A sleeping session has the zero Owner, and so no lease (D6). That differs from a lost session, which names an
// incarnation that has ended. The indexes by owner hold the sleeping sessions as one more group, which no fence, drain
// or rebalance reads.

// WakeAheadUS is how long before its first timer is due the leader wakes a session.
const WakeAheadUS = 1_000_000

// IsAsleep reports whether the session sleeps.
func (s *Session) IsAsleep() bool { return s.Owner.isNobody() }

func (o Owner) isNobody() bool { return o == Owner{} }

// isLost reports whether the sessions of o wait for another owner.
func (r *Reader) isLost(o Owner) bool { return !o.isNobody() && !r.IsValid(o) }

// MaySleep reports whether the session is unchanged since a position, and needs no owner up to a log time. It does not
// look at the inbox. An attempt of a task needs an owner, which notices the loss of its runner.
func (s *Session) MaySleep(idleSince, untilUS uint64) bool {
	return s.Change <= idleSince && !s.HasAttachedClient() && s.Migration == 0 && s.attempts == 0 && (s.DueUS() == 0 || s.DueUS() > untilUS)
}

// PutToSleep takes a session from its owner. Its epoch ends, but keeps its number until an Assign replaces it.
func (tx *Tx) PutToSleep(s *Session) {
	tx.Emit(Event{Kind: EventSession, Session: s.ID, Worker: s.Owner.Worker})
	s.Owner = Owner{}
}

// Rouse makes the leader wake a session, if it sleeps.
func (tx *Tx) Rouse(id string) {
	if s := tx.Header(id); s != nil && s.IsAsleep() && !s.roused {
		tx.Edit(id).roused = true
	}
}

// workUS is DueUS, except that a roused session is due at once.
func (s *Session) workUS() uint64 {
	if s.roused {
		return DueAlwaysUS
	}
	return s.DueUS()
}

// SessionsToWake returns up to limit sleeping sessions that have a message, or a timer within WakeAheadUS of a log
// time, the most urgent first. It omits the sessions that no worker can read.
func (r *Reader) SessionsToWake(nowUS uint64, limit int) (list []Summary) {
	newest := r.NewestReadableVersion()
	for key := range sessionsByDue.Scan(r, table.Range{Prefix: Owner{}.key(nil)}) {
		us, id := key.CutUint()
		if us > nowUS+WakeAheadUS || len(list) == limit {
			break
		}
		if s := r.Header(string(id)); s.StateVersion <= newest {
			list = append(list, r.summary(s))
		}
	}
	return list
}

// SessionIDsOf returns a page of the ids of an incarnation's sessions. It reads no header.
func (r *Reader) SessionIDsOf(o Owner, p Page) []string {
	return appendPage(nil, p, r, sessionsByOwner, o.key(nil), anyID)
}
