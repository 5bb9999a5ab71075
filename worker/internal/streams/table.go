// Package streams keeps what the owner of a session knows of its streams besides their committed state: which
// connection follows each stream, which messages wait for their hooks, and what was sent. It decides which Writes the
// streams need, and sends their committed output. It neither runs hooks nor commits. See DESIGN.md.
package streams

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Conn is one attachment of a client. Its dynamic type must be comparable.
type Conn interface {
	// Send queues a frame for the client, and does not block.
	Send(*wire.ServerFrame) error
	// CountMemory adds to the bytes that the node holds for the client. The argument may be negative.
	CountMemory(bytes int)
}

// Committed is the part of a session's committed state that concerns streams.
type Committed struct {
	Change      uint64 // the log position of the session's last change
	Life        wire.Life
	Timers      []*wire.Timer
	Collections []*wire.Collection // sorted by name
}

// Table has the streams of one session whose clients are not released. The zero value is an empty table. A Table is
// not safe for concurrent use. Times are readings of one monotonic clock.
type Table struct {
	streams []*stream
	byID    map[string]*stream
	change  uint64 // Committed.Change at the last Update
	// unacknowledged holds the cost of the pieces that are on their way to each connection, for all its streams.
	unacknowledged map[Conn]int
	// refusedSince holds, for each task that waits for space, when the log first refused one of its Writes.
	refusedSince map[taskID]time.Duration
	expiredAt    time.Duration // the last call of Expire
	turns        uint64        // counts the turns in which a stream has taken messages
	deliveries   int           // counts the calls of Deliver, which begins with another stream each time
	// haveMessagesWaited is set if Steps has last yielded messages behind trims, and no message was taken since.
	haveMessagesWaited bool
}

// stream is one entry of a Table.
type stream struct {
	id, listName string

	// As of the last Update.
	change uint64
	timer  *wire.Timer
	record *wire.StreamRecord
	list   *wire.Collection // nil until a message was sent

	follower    *follower     // nil while no connection follows the stream
	absentSince time.Duration // since when follower is nil
	isAbandoned bool          // follower has been nil for wire.StreamAbsenceMax, or is nil and the stream is parked
	received    uint64        // the last piece that the client has acknowledged
	// release, if set, means that the stream is to be released, and is its end if it is still open.
	release *wire.StreamEnd
	// mustShed is set when too many messages wait for the client, until a Write has deleted them; see Step.Shed.
	mustShed bool
	// close, if set, is the end with which the stream is to close because of its producers; see producers.go and space.go.
	close *wire.StreamEnd
	// noSpace is the stream's end if it closes for lack of space. The session's state does not show that, so
	// each Update derives close from this field again.
	noSpace *wire.StreamEnd
	// savesSpace is set once the session has lacked space. Each piece is then deleted as soon as the client has it.
	savesSpace bool
	trimUpTo   uint64 // the pieces up to this number are deleted as soon as the client has them
	turn       uint64 // Table.turns when the stream last took a message
	takenFirst uint64 // the record's count of taken messages when this entry was made
}

var (
	endAbsent   = lost("the client was away for more than a minute")
	endRestored = lost("the session was restored or recovered, and has gone back to an older state")
	endUnknown  = lost("the session no longer has the stream")
	endTooSlow  = &wire.StreamEnd{
		Reason:  wire.StreamEnd_REASON_TOO_SLOW,
		Code:    wire.Code_STREAM_TOO_SLOW,
		Message: "the client has left too many messages unread",
	}
	endHole = &wire.StreamEnd{
		Reason:  wire.StreamEnd_REASON_FAILED,
		Code:    wire.Code_BAD_REQUEST,
		Message: "the client has skipped the number of a message",
	}
)

func lost(why string) *wire.StreamEnd {
	return &wire.StreamEnd{Reason: wire.StreamEnd_REASON_LOST, Code: wire.Code_STREAM_LOST, Message: why}
}

// IsEmpty reports whether the table has no stream.
func (t *Table) IsEmpty() bool { return len(t.streams) == 0 }

// Update brings the table to a committed state. Call it before any other method whenever the session may have changed.
// It tells the clients of released streams so.
func (t *Table) Update(c Committed, now time.Duration) {
	if c.Change == t.change {
		return
	}
	t.change = c.Change
	for _, timer := range c.Timers {
		record := timer.GetState().GetStream()
		if record == nil {
			continue
		}
		s := t.byID[timer.GetId().GetKey()]
		if s == nil {
			if record.GetReleased() {
				continue
			}
			s = t.add(timer, now)
		}
		if record.GetTaken() > s.record.GetTaken() {
			t.turns++
			s.turn = t.turns
			t.haveMessagesWaited = false
		}
		s.change, s.timer, s.record = c.Change, timer, record
		s.list = findList(c.Collections, s.listName)
		s.mustShed = s.mustShed && s.list != nil
		s.isAbandoned = s.isAbandoned || s.follower == nil && record.GetParked()
		s.dropTakenMessages()
		if record.Life() != c.Life {
			s.releaseAs(endRestored)
		}
	}
	t.streams = slices.DeleteFunc(t.streams, func(s *stream) bool {
		isGone := s.change != c.Change || s.record.GetReleased()
		if isGone {
			t.forget(s)
		}
		return isGone
	})
	t.shedSlowReaders()
	t.checkTasks(c.Timers)
	t.forgetEndedTasks(c.Timers)
}

func (t *Table) add(timer *wire.Timer, now time.Duration) *stream {
	if t.byID == nil {
		t.byID = map[string]*stream{}
		t.unacknowledged = map[Conn]int{}
		t.refusedSince = map[taskID]time.Duration{}
	}
	id := timer.GetId().GetKey()
	s := &stream{id: id, listName: wire.StreamList(id), absentSince: now, takenFirst: timer.GetState().GetStream().GetTaken()}
	t.byID[id] = s
	t.streams = append(t.streams, s)
	return s
}

func findList(sorted []*wire.Collection, name string) *wire.Collection {
	i, ok := slices.BinarySearchFunc(sorted, name, func(l *wire.Collection, name string) int { return strings.Compare(l.GetName(), name) })
	if !ok {
		return nil
	}
	return sorted[i]
}

// forget drops a released stream, and tells its client. A client that has not got the end yet may lack messages, so
// it is never told of a clean end here.
func (t *Table) forget(s *stream) {
	delete(t.byID, s.id)
	if s.follower == nil {
		return
	}
	end := s.record.GetEnd()
	if end.GetCode() == wire.Code_OK {
		end = cmp.Or(s.release, endUnknown)
	}
	send(s.follower.conn, &wire.StreamOutput{Stream: s.id, Taken: s.record.GetTaken(), End: end, Released: true})
	t.unfollow(s)
}

func send(to Conn, out *wire.StreamOutput) {
	_ = to.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_StreamOutput{StreamOutput: out}}) // after an error the connection ends
}

// releaseAs schedules the Write that deletes the stream's messages, and that closes it with the given end if it is still
// open. If such a Write is scheduled already, its end stays.
func (s *stream) releaseAs(end *wire.StreamEnd) { s.release = cmp.Or(s.release, end) }
