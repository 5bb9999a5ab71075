package talk

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/lab/checker"
)

const (
	messagesMax = 40
	// A heavy stream has more bytes than client, owner and list hold together, so a reader that pauses stops the sender.
	// Each of its messages takes two pieces.
	heavyMessages, heavyPadBytes = 12, 300 << 10
	// padBytesMax lets the other streams reach the sizes at which pieces are acknowledged and deleted.
	padBytesMax = 6 << 10
	// probeInterval is how often a client finds out whether it is attached.
	probeInterval = 10 * time.Second
)

// ending is how a client ends its part in a stream.
type ending int

const (
	readsToEnd  ending = iota // it ends its messages, and reads until the stream has closed
	closesEarly               // it closes the stream after its last message, and has read only some
	abandons                  // it stops reading, and detaches without closing the stream
)

// exchange is the client's side of one stream.
type exchange struct {
	script   script
	messages uint64
	gap      time.Duration // before each message
	ending   ending
	// The client pauses for pause before the message pauseAt, or else reads no further, unless it reads to the end.
	pauseAt uint64
	pause   time.Duration
	// The session puts the message laterAt off for a while.
	laterAt uint64

	seen checker.StreamClient
}

// drawExchange draws what both sides of a stream do.
func (p Plan) drawExchange(name string, rng *rand.Rand) *exchange {
	oneOf := func(n int) bool { return n > 0 && rng.IntN(n) == 0 }
	upTo := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d) + 1)) }
	e := &exchange{script: script{Name: name}, messages: 1 + rng.Uint64N(messagesMax)}
	if !oneOf(4) { // the others send as fast as they can
		e.gap = upTo(p.GapMax)
	}
	if oneOf(4) {
		e.script.PadBytes = rng.IntN(padBytesMax)
	}
	heavy := oneOf(p.HeavyOf)
	if heavy {
		e.messages, e.script.PadBytes = heavyMessages, heavyPadBytes
	}
	anyMessage := func() uint64 { return 1 + rng.Uint64N(e.messages) }
	e.pauseAt = anyMessage()
	if heavy || oneOf(4) {
		e.pauseAt, e.pause = 1+e.pauseAt/4, upTo(p.PauseMax)
	}
	if oneOf(6) {
		e.script.FailAt = anyMessage()
	}
	if oneOf(6) {
		e.laterAt = anyMessage()
	}
	switch {
	case oneOf(5):
		e.ending = closesEarly
	case oneOf(5) && p.Abandon:
		e.ending = abandons
	}
	if oneOf(2) {
		e.script.Tokens, e.script.Gap = e.messages, e.gap
	}
	return e
}

// run opens the stream, and sends while it reads.
func (e *exchange) run(ctx context.Context, session *baton.Session) {
	s, err := stream.Open(ctx, session, e.script)
	if err != nil {
		return
	}
	e.seen.Accepted = true
	sending, stop := context.WithCancel(ctx)
	defer stop()
	var sender sync.WaitGroup
	sender.Go(func() { e.send(sending, s) })
	e.receive(ctx, s)
	// A sender may wait for its reader.
	if e.ending == abandons || e.script.PadBytes == heavyPadBytes {
		stop()
	}
	sender.Wait()
	e.seen.Closed = e.ending != abandons && s.Close(ctx) == nil
	e.seen.Vanished = !e.seen.Closed && e.seen.End == ""
}

func (e *exchange) send(ctx context.Context, s *baton.ClientStream[message, message]) {
	var pad string
	if e.script.Tokens == 0 {
		pad = strings.Repeat("m", e.script.PadBytes)
	}
	for e.seen.Sent < e.messages {
		if sleep(ctx, e.gap) != nil {
			return
		}
		m := message{Number: e.seen.Sent + 1, Pad: pad}
		if m.Number == e.laterAt {
			m.NotBefore = time.Now().Add(200 * time.Millisecond)
		}
		if s.Send(ctx, m) != nil {
			return // the reader gets the reason
		}
		e.seen.Sent++
	}
	if e.ending == readsToEnd {
		s.CloseSend()
	}
}

func (e *exchange) receive(ctx context.Context, s *baton.ClientStream[message, message]) {
	for n := uint64(1); ; n++ {
		if n == e.pauseAt && (sleep(ctx, e.pause) != nil || e.ending != readsToEnd) {
			return
		}
		m, err := s.Recv(ctx)
		if err != nil {
			if ctx.Err() == nil {
				e.seen.End = reasonOf(err)
			}
			return
		}
		if len(m.Pad) != e.script.PadBytes {
			m.Number = 0 // no message has this number, so the checker reports it
		}
		e.seen.Received.Add(m.Number)
	}
}

// reasonOf returns the reason for which a stream has closed if its client gets err.
func reasonOf(err error) string {
	switch code := baton.CodeOf(err); {
	case errors.Is(err, io.EOF):
		return checker.StreamDone
	case code == baton.CodeStreamLost:
		return checker.StreamLost
	case code == baton.CodeStreamTooSlow:
		return checker.StreamTooSlow
	}
	return checker.StreamFailed
}

// measureAbsence queries a session until ctx ends. It returns at least the longest time for which the client was not
// attached: the client was attached at some moment of each query that has succeeded.
func measureAbsence(ctx context.Context, s *baton.Session, attached time.Time) (longest time.Duration) {
	for sleep(ctx, probeInterval) == nil {
		asked := time.Now()
		if _, err := s.Get(ctx, "probe"); err == nil {
			longest = max(longest, time.Since(attached))
			attached = asked
		}
	}
	return max(longest, time.Since(attached))
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
