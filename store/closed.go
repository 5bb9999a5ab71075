package store

import (
	"math"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// closedMemoryUS is the minimum log time for which a closed or expired session is
	// remembered, so that its client, and a repeated Close, learn why it is gone. A
	// later deadline of its Open extends that time (S10).
	closedMemoryUS = 60_000_000
	// closedSweepMax bounds the records that one entry removes (S6). It is twice the
	// number that an entry can add, so that the sweep catches up after a jump of log
	// time.
	closedSweepMax = 2 * wire.EntryCommandsMax
)

// closed records that a session was closed or has expired, or that its Open was refused, and why. It is immutable.
type closed struct {
	session string
	nonce   string
	untilUS uint64 // time of entries, so that a jump of log time forgets no record
	why     wire.Code
	hash    uint64
}

func lessClosed(a, b *closed) bool {
	if a.session != b.session {
		return a.session < b.session
	}
	return a.nonce < b.nonce
}

func lessClosedExpiry(a, b *closed) bool {
	if a.untilUS != b.untilUS {
		return a.untilUS < b.untilUS
	}
	return lessClosed(a, b)
}

// chargedBytes returns the bytes that the record counts against the byte budget, so that
// repeated opens and closes cannot grow the tables without bound (S9). Closing frees
// more than this, so it is never refused.
func (c *closed) chargedBytes() uint64 {
	return uint64(len(c.session) + len(c.nonce) + wire.EntryOverheadBytes)
}

// endSession removes a session's row, aborts its migration, lifts its session-wide
// revocation, returns its messages, and records why it ended (H5, S10).
func (s *Store) endSession(r *row, why wire.Code, note string) {
	r = s.abortMigrationOf(r, note)
	s.removeRow(r)
	s.liftRevocation(r.id, "")
	s.returnInbox(r, why)
	s.addClosed(&closed{
		session: r.id,
		nonce:   string(r.nonce),
		untilUS: s.closedUntilUS(r.openDeadlineUS),
		why:     why,
	})
	s.emitEvent(Event{Kind: EventSession, Session: r.id, Worker: r.owner.worker})
}

// closedUntilUS returns the end of a record that must outlast an Open with the given deadline.
func (s *Store) closedUntilUS(openDeadlineUS uint64) uint64 {
	openUntilUS := timeLeft(openDeadlineUS, s.cells.row.GetClockOffsetUs()) // the offset only rises
	return max(openUntilUS, saturatingAdd(s.timeUS, closedMemoryUS)) - s.JumpedUS()
}

func (s *Store) addClosed(c *closed) {
	if old, ok := s.closed.Get(c); ok {
		s.removeClosed(old)
	}
	c.hash = s.h.hashClosed(c)
	s.sum ^= c.hash
	s.used += c.chargedBytes()
	s.refusedOpens += asInt(c.isRefusal())
	s.closed.Set(c)
	s.closedExpiry.Set(c)
}

func (s *Store) removeClosed(c *closed) {
	s.sum ^= c.hash
	s.used -= c.chargedBytes()
	s.refusedOpens -= asInt(c.isRefusal())
	s.closed.Delete(c)
	s.closedExpiry.Delete(c)
}

// sweepClosed removes expired closed records. A record is kept as long as its session's
// Open could be accepted: up to and including its deadline.
func (s *Store) sweepClosed() {
	for range closedSweepMax {
		c, ok := s.closedExpiry.Min()
		if !ok || c.untilUS >= s.EntryTimeUS() {
			return
		}
		s.raiseVersionBeforeForgetting(c)
		s.removeClosed(c)
	}
}

// missingSessionCode returns why a session does not exist: closed or expired if that is on
// record, otherwise UNKNOWN_SESSION. Of several records for the id it uses the last by
// nonce. It returns OTHER_CELL if this cell cannot tell.
func (s *Store) missingSessionCode(id string) wire.Code {
	if _, elsewhere := s.cells.otherCellOf(id); elsewhere {
		return wire.Code_OTHER_CELL
	}
	code := wire.Code_UNKNOWN_SESSION
	pivot := &closed{session: id + "\x00"} // search key that sorts just after all records of this session
	s.closed.Descend(pivot, func(c *closed) bool {
		if c.session == id && !c.isRefusal() {
			code = c.why
		}
		return c.session > id || c.session == id && c.isRefusal()
	})
	return code
}

// saturatingAdd adds a duration to a log time without overflowing.
func saturatingAdd(us, add uint64) uint64 {
	if us > math.MaxUint64-add {
		return math.MaxUint64
	}
	return us + add
}
