package streams

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

var ada = wire.Tab{ID: "~tab", Identity: "ada"}

type fakeConn struct {
	outputs []*wire.StreamOutput
	memory  int
}

func (c *fakeConn) Send(f *wire.ServerFrame) error {
	c.outputs = append(c.outputs, f.GetStreamOutput())
	return nil
}

func (c *fakeConn) CountMemory(bytes int) { c.memory += bytes }

// session is the committed state of streams of ada, whose pieces all have one size.
type session struct {
	Committed
	table      Table
	pieceBytes int
}

// set commits a stream's record, and a list that has the pieces from first to last. If last is 0, there is no list.
func (s *session) set(id string, record *wire.StreamRecord, first, last uint64) {
	record.Tab, record.Identity = ada.ID, ada.Identity
	s.Timers = slices.DeleteFunc(s.Timers, func(t *wire.Timer) bool { return t.GetId().GetKey() == id })
	s.Timers = append(s.Timers, &wire.Timer{Id: &wire.TimerID{Key: id}, State: &wire.TimerState{Stream: record}})
	list := &wire.Collection{Name: wire.StreamList(id), Last: last, Count: last + 1 - first}
	list.Bytes = list.Count * uint64(s.pieceBytes)
	s.Collections = slices.DeleteFunc(s.Collections, func(l *wire.Collection) bool { return l.GetName() == list.Name })
	if last > 0 {
		s.Collections = append(s.Collections, list)
		slices.SortFunc(s.Collections, func(a, b *wire.Collection) int { return cmp.Compare(a.GetName(), b.GetName()) })
	}
	s.Change++
	s.table.Update(s.Committed, 0)
}

func (s *session) pieces(string, uint64) iter.Seq[wire.StreamPiece] {
	return func(yield func(wire.StreamPiece) bool) {
		for piece := make(wire.StreamPiece, s.pieceBytes); yield(piece); {
		}
	}
}

func (s *session) receive(t *testing.T, from *fakeConn, in *wire.StreamInput) {
	t.Helper()
	if err := s.table.Receive(from, ada, in); err != nil {
		t.Fatal(err)
	}
}

func (s *session) steps() (steps []string) {
	for step := range s.table.Steps() {
		id := step.Timer.GetKey()
		switch {
		case step.Release != nil:
			steps = append(steps, fmt.Sprint(id, " ", step.Release.GetReason().Label()))
		case step.Shed != nil:
			steps = append(steps, fmt.Sprint(id, " ", step.Shed.GetReason().Label()))
		case step.Close != nil:
			steps = append(steps, fmt.Sprint(id, " closes with ", step.Close.GetCode().Label()))
		case step.TrimTo != 0:
			steps = append(steps, fmt.Sprint(id, " trim ", step.TrimTo))
		default:
			steps = append(steps, fmt.Sprint(id, step.Number))
		}
	}
	return steps
}

func wantSteps(t *testing.T, s *session, want ...string) {
	t.Helper()
	if got := s.steps(); !slices.Equal(got, want) {
		t.Errorf("the steps are %q, want %q", got, want)
	}
}

func TestStreamsOfOneConnectionShareItsWindow(t *testing.T) {
	s, conn := &session{pieceBytes: wire.StreamPieceBytesMax}, &fakeConn{}
	for _, id := range []string{"a", "b"} {
		s.set(id, &wire.StreamRecord{}, 1, 20)
		s.receive(t, conn, &wire.StreamInput{Stream: id})
	}
	s.table.Deliver(s.pieces)
	sent := map[string]int{}
	for _, out := range conn.outputs {
		sent[out.GetStream()] += len(out.GetPieces())
	}
	if sent["a"] != 2 || sent["b"] != 2 || s.table.HasWork() {
		t.Errorf("the connection got %v pieces", sent)
	}
	conn.outputs = nil
	s.receive(t, conn, &wire.StreamInput{Stream: "a", Received: 2, Paused: true})
	s.table.Deliver(s.pieces)
	if len(conn.outputs) != 2 || conn.outputs[0].GetStream() != "b" || conn.outputs[1].GetFirst() != 4 {
		t.Errorf("after a pause of the other stream, the connection got %d frames", len(conn.outputs))
	}
	wantSteps(t, s, "a trim 2")
}

// TestTrimsDoNotHoldUpMessages: in a session with an app's memory, only the first step of a batch may be a message.
func TestTrimsDoNotHoldUpMessages(t *testing.T) {
	s, conn := &session{pieceBytes: wire.StreamPieceBytesMax}, &fakeConn{}
	s.set("a", &wire.StreamRecord{}, 1, 2)
	s.set("b", &wire.StreamRecord{}, 1, 0)
	s.receive(t, conn, &wire.StreamInput{Stream: "a", Received: 1})
	for n := range uint64(3) {
		s.receive(t, conn, &wire.StreamInput{Stream: "b", Number: n + 1, Message: []byte{0}})
	}
	wantSteps(t, s, "a trim 1", "b1", "b2", "b3")
	wantSteps(t, s, "b1", "b2", "b3", "a trim 1")
	wantSteps(t, s, "a trim 1", "b1", "b2", "b3")
	s.set("b", &wire.StreamRecord{Taken: 1}, 1, 0)
	wantSteps(t, s, "a trim 1", "b2", "b3")
}

func TestStreamsTakeTurns(t *testing.T) {
	s, conn := &session{}, &fakeConn{}
	for _, id := range []string{"a", "b"} {
		s.set(id, &wire.StreamRecord{}, 1, 0)
		for n := range uint64(3) {
			s.receive(t, conn, &wire.StreamInput{Stream: id, Number: n + 1, Message: []byte{0}})
		}
	}
	wantSteps(t, s, "a1", "b1", "a2", "b2", "a3", "b3")
	s.set("a", &wire.StreamRecord{Taken: 1}, 1, 0)
	wantSteps(t, s, "b1", "a2", "b2", "a3", "b3")
	s.table.Disconnect(conn, 0)
	wantSteps(t, s)
	if conn.memory != 0 {
		t.Errorf("%d bytes still count for the connection", conn.memory)
	}
}

func TestStreamOfAnEarlierLifeIsLostBeforeItSendsAnything(t *testing.T) {
	s, conn := &session{pieceBytes: 1}, &fakeConn{}
	s.Life = wire.Life{FirstEpoch: 1, Recovery: 2}
	s.set("a", &wire.StreamRecord{FirstEpoch: 1, Recovery: 1}, 1, 5)
	s.receive(t, conn, &wire.StreamInput{Stream: "a", Number: 1, Message: []byte{0}})
	s.table.Deliver(s.pieces)
	wantSteps(t, s, "a lost")
	if len(conn.outputs) > 0 {
		t.Errorf("the client got %v", conn.outputs)
	}
}

// TestDeletedListIsNoCleanEnd: a handler has closed the stream cleanly, but the client's messages are deleted unread.
func TestDeletedListIsNoCleanEnd(t *testing.T) {
	for isReleased, want := range map[bool]wire.Code{false: wire.Code_STREAM_TOO_SLOW, true: wire.Code_STREAM_LOST} {
		s, conn := &session{pieceBytes: wire.StreamPieceBytesMax}, &fakeConn{}
		s.set("a", &wire.StreamRecord{}, 1, 1)
		s.receive(t, conn, &wire.StreamInput{Stream: "a", Paused: true})
		s.set("a", &wire.StreamRecord{End: &wire.StreamEnd{}, Sent: 40}, 1, 40)
		s.table.Deliver(s.pieces)
		wantSteps(t, s, "a too_slow")
		s.set("a", &wire.StreamRecord{End: &wire.StreamEnd{}, Sent: 40, Released: isReleased}, 1, 0)
		s.table.Deliver(s.pieces)
		wantSteps(t, s)
		if len(conn.outputs) != 1 || conn.outputs[0].GetEnd().GetCode() != want || s.table.IsEmpty() != isReleased {
			t.Errorf("released %v: the client got %v", isReleased, conn.outputs)
		}
	}
}

func TestShedStreamFreesTheWindow(t *testing.T) {
	s, conn := &session{pieceBytes: wire.StreamPieceBytesMax}, &fakeConn{}
	s.set("a", &wire.StreamRecord{}, 1, 4)
	s.receive(t, conn, &wire.StreamInput{Stream: "a"})
	s.table.Deliver(s.pieces)
	s.set("a", &wire.StreamRecord{End: endTooSlow, Sent: 4}, 1, 0)
	s.table.Deliver(s.pieces)
	s.set("b", &wire.StreamRecord{}, 1, 1)
	s.receive(t, conn, &wire.StreamInput{Stream: "a", Received: 4})
	s.receive(t, conn, &wire.StreamInput{Stream: "b"})
	conn.outputs = nil
	s.table.Deliver(s.pieces)
	if len(conn.outputs) != 1 || conn.outputs[0].GetStream() != "b" {
		t.Errorf("the connection got %d frames, want one of the other stream", len(conn.outputs))
	}
}

func TestLargestBacklogClosesAtTheSessionsLimit(t *testing.T) {
	s := &session{pieceBytes: 1 << 20}
	for _, id := range "abcdefgh" {
		s.set(string(id), &wire.StreamRecord{}, 1, 7)
	}
	s.set("i", &wire.StreamRecord{}, 1, 8)
	wantSteps(t, s)
	s.set("j", &wire.StreamRecord{}, 1, 1)
	wantSteps(t, s, "i too_slow")
}

func TestAbsenceDoesNotCountWhileTheLogIsDelayed(t *testing.T) {
	s := &session{}
	s.set("a", &wire.StreamRecord{}, 1, 0)
	if left := s.table.Expire(time.Hour, 0, true); left != wire.StreamAbsenceMax {
		t.Errorf("%v are left", left)
	}
	wantSteps(t, s)
	s.table.Expire(time.Hour+wire.StreamAbsenceMax, 0, false)
	wantSteps(t, s, "a closes with stream_lost")
	s.set("a", &wire.StreamRecord{End: endAbsent}, 1, 0) // and the close hook keeps failing
	wantSteps(t, s)
	s.table.Expire(time.Hour+wire.StreamAbsenceMax+wire.StreamRetention, 0, false)
	wantSteps(t, s, "a lost")
}

func TestShortDelaysDoNotRestartAbsence(t *testing.T) {
	s := &session{}
	s.set("a", &wire.StreamRecord{}, 1, 0)
	for second := range 64 {
		wantSteps(t, s)
		s.table.Expire(time.Duration(second)*time.Second, 0, second%20 == 10)
	}
	wantSteps(t, s, "a closes with stream_lost")
}
