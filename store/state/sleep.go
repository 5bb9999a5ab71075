package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// An idle session goes to sleep: it gives up its owner until it is needed again. A sleeping session has the zero Owner,
// and so no lease (D6). That differs from a lost session, whose Owner names an incarnation that has ended. The indexes
// by owner hold the sleeping sessions as one more group, which no fence, drain or rebalance reads.

// WakeAheadUS is how many microseconds before a sleeping session's first timer is due the leader gives the session an
// owner.
const WakeAheadUS = 1_000_000

// IsAsleep reports whether the session sleeps: it was idle, and has no owner until it is needed again.
func (s *Session) IsAsleep() bool { return s.Owner.isNobody() }

func (o Owner) isNobody() bool { return o == Owner{} }

// isLost reports whether o is an incarnation that has ended, so that its sessions need a new owner. It is false for the
// zero Owner of sleeping sessions.
func (r *Reader) isLost(o Owner) bool { return !o.isNobody() && !r.IsValid(o) }

// MaySleep reports whether the session is idle enough to give up its owner. It must be unchanged since the log position
// idleSince, and have no client, no migration, and no work that is due by the log time untilUS. It must also have no
// running task, because only an owner notices if the task's node is lost. The caller must check for waiting messages.
func (s *Session) MaySleep(idleSince, untilUS uint64) bool {
	hasDueWork := s.DueUS() != 0 && s.DueUS() <= untilUS
	return s.Change <= idleSince && !s.HasAttachedClient() && s.Migration == 0 && s.attempts == 0 && !hasDueWork
}

// NeedsNoOwner reports whether a session's keys may be read and changed without waking it (U1). That requires a sleeping
// session that has no pending work and has not expired, in a cluster that is not recovering.
func (r *Reader) NeedsNoOwner(s *Session) bool {
	hasWork := s.roused || s.IsInUse()
	hasEnded := r.ExpiredInOutage(s) || r.IsPastDeadline(s)
	return s.IsAsleep() && !hasWork && !hasEnded && !r.IsRecovering()
}

// IsRecovering reports whether a former log of this cell may still serve its sessions.
func (r *Reader) IsRecovering() bool { return r.AwaitsFormerClusterLeases() || r.Cells().Recovering() }

// UsesLeaderLease reports whether the leader may read under its lease, so that each new leader must wait for that lease to end.
// Once it is true, it stays true. A cell without Redis keys, logins and writes of sleeping sessions' keys is spared the wait.
func (r *Reader) UsesLeaderLease() bool { return r.cluster.GetHasUnownedWrites() || r.HasKeyWriters() }

// NoteUnownedWrite makes UsesLeaderLease true, from level 6 on.
func (tx *Tx) NoteUnownedWrite() {
	if !tx.cluster.GetHasUnownedWrites() && !tx.IsAtLevel5() {
		tx.UpdateCluster(func(row *wire.ClusterRow) { row.HasUnownedWrites = true })
	}
}

// PutToSleep takes an idle session from its owner, and leaves it without one. That ends the epoch, but s.Epoch keeps
// its value until the session is assigned again.
func (tx *Tx) PutToSleep(s *Session) {
	tx.Emit(Event{Kind: EventSession, Session: s.ID, Worker: s.Owner.Worker})
	s.Owner = Owner{}
}

// Rouse marks a sleeping session as having work, so that the leader gives it an owner. It does nothing if the session
// is awake or does not exist.
func (tx *Tx) Rouse(id string) {
	if s := tx.Header(id); s != nil && s.IsAsleep() && !s.roused {
		tx.Edit(id).roused = true
	}
}

// workUS returns the log time at which the session needs an owner, or 0 if it has no pending work. That is DueUS,
// except that a sleeping session for which a message has arrived needs an owner at once.
func (s *Session) workUS() uint64 {
	if s.roused {
		return DueAlwaysUS
	}
	return s.DueUS()
}

// SessionsToWake returns up to limit sleeping sessions that need an owner, the most urgent first: those for which a
// message has arrived, and those with a timer that is due by nowUS plus WakeAheadUS. It omits the sessions whose state
// version no worker can read.
func (r *Reader) SessionsToWake(nowUS uint64, limit int) (list []Summary) {
	newest := r.NewestReadableVersion()
	for key := range sessionsByDue.Scan(r, table.Range{Prefix: Owner{}.key(nil)}) {
		us, id := key.CutUint()
		if us > nowUS+WakeAheadUS || len(list) == limit {
			break
		}
		if s := r.Header(string(id)); s.StateVersion <= newest {
			list = append(list, r.Summarize(s))
		}
	}
	return list
}

// SessionIDsOf returns a page of the ids of the sessions that the incarnation o owns. It is cheap, because it reads
// only an index.
func (r *Reader) SessionIDsOf(o Owner, p Page) []string {
	return appendPage(nil, p, r, sessionsByOwner, o.key(nil), anyID)
}
