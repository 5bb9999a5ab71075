package redis

import (
	"crypto/rand"
	"encoding/binary"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/wire"
)

// Store is the gateway's interface to the cluster's keyspace. No method blocks. done is called
// once, on any goroutine, and must not block. Query and Write wait during an election, so an error
// is never a request to retry.
type Store interface {
	// Read returns the result of Query if it is available immediately, and nil otherwise.
	Read(q *wire.KeyQuery) *wire.KeyAnswer
	// Get returns the value of a string key. If it reports false, the caller must use Read or Query.
	Get(key []byte) (value string, ok bool)
	// Query reads a state that includes all writes acknowledged before the call.
	Query(q *wire.KeyQuery, done func(*wire.KeyAnswer, error))
	// Write takes effect once, however often it is sent with the same writer and sequence number.
	// After CLIENT_GONE, REPLY_GONE or SHUTTING_DOWN the outcome is unknown. After other errors the
	// write had no effect; TOO_MANY means that the writer must first acknowledge answers.
	Write(w *wire.KeyWrite, done func(*wire.KeyAnswer, error))
}

// sequencer assigns a writer id, a sequence number and a deadline to each write. Without the deadline, a copy that has
// waited in a paused node could undo what the application has written after the write had failed.
type sequencer struct {
	store Store

	mu     sync.Mutex
	id     uint64 // the writer id; 0 until it is registered with the cluster
	next   uint64
	ack    uint64          // lowest sequence number whose write has no answer yet
	beyond map[uint64]bool // sequence numbers above ack whose writes are answered
	// waiting holds the writes that wait for the writer's registration. It is nil unless a
	// registration is in progress.
	waiting []func(error)
	// timeUS is the log time in the latest answer, which arrived at timeAt.
	timeUS uint64
	timeAt time.Time
}

// numberAndSend gives a write the writer id and the next sequence number, and sends it. The write does not enter the log
// after deadline, provided that the clocks drift no more than package lease allows.
func (n *sequencer) numberAndSend(w *wire.KeyWrite, deadline time.Time, done func(*wire.KeyAnswer, error)) {
	n.mu.Lock()
	if n.id == 0 {
		first := n.waiting == nil
		n.waiting = append(n.waiting, func(err error) {
			if err != nil {
				done(nil, err)
				return
			}
			n.numberAndSend(w, deadline, done)
		})
		n.mu.Unlock()
		if first {
			n.registerWriter()
		}
		return
	}
	w.Writer, w.Seq, w.Ack = n.id, n.next, n.ack
	w.DeadlineUs = n.toLogTime(deadline)
	n.next++
	n.mu.Unlock()
	n.sendWithRetries(w, deadline, done)
}

// toLogTime returns a log time that is certain to have passed at the deadline. n.mu is held.
func (n *sequencer) toLogTime(deadline time.Time) uint64 {
	left := lease.ShrinkForDrift(max(deadline.Sub(n.timeAt), 0))
	return n.timeUS + uint64(left.Microseconds())
}

// noteTime takes the log time from an answer, which may be nil.
func (n *sequencer) noteTime(a *wire.KeyAnswer) {
	if a.GetTimeUs() == 0 {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.timeUS, n.timeAt = a.GetTimeUs(), time.Now()
}

// retryPause is the delay before a write that has had no effect is sent again.
const retryPause = 10 * time.Millisecond

// sendWithRetries sends w again until the deadline, in two cases. After TOO_MANY, the cluster holds too many of this
// writer's answers. A write is late too soon if log time has jumped, or if the allowance for drift since the latest
// answer has used up its time.
func (n *sequencer) sendWithRetries(w *wire.KeyWrite, deadline time.Time, done func(*wire.KeyAnswer, error)) {
	n.store.Write(w, func(a *wire.KeyAnswer, err error) {
		n.noteTime(a)
		code := wire.CodeOf(err)
		if (code == wire.Code_TOO_MANY || a.GetLate()) && time.Now().Before(deadline) {
			time.AfterFunc(retryPause, func() { n.sendWithRetries(n.copyForRetry(w, deadline), deadline, done) })
			return
		}
		n.recordAnswered(w.GetWriter(), w.GetSeq(), code)
		if a.GetLate() {
			a, err = nil, errLate
		}
		done(a, err)
	})
}

// copyForRetry returns a copy of w with the writer's current ack, and with the deadline in current log time.
func (n *sequencer) copyForRetry(w *wire.KeyWrite, deadline time.Time) *wire.KeyWrite {
	n.mu.Lock()
	defer n.mu.Unlock()
	ack := w.GetAck()
	if n.id == w.GetWriter() {
		ack = n.ack
	}
	return &wire.KeyWrite{
		Writer:     w.GetWriter(),
		Seq:        w.GetSeq(),
		Ack:        ack,
		Ops:        w.GetOps(),
		Again:      true,
		User:       w.GetUser(),
		WorkMax:    w.GetWorkMax(),
		DeadlineUs: n.toLogTime(deadline),
	}
}

// registerWriter registers a new writer id with the cluster, and then resumes the waiting writes.
func (n *sequencer) registerWriter() {
	var b [8]byte
	_, _ = rand.Read(b[:]) // rand.Read never fails
	id := binary.BigEndian.Uint64(b[:]) | 1
	n.store.Write(&wire.KeyWrite{Writer: id}, func(a *wire.KeyAnswer, err error) {
		n.noteTime(a)
		n.mu.Lock()
		if err == nil {
			n.id, n.next, n.ack, n.beyond = id, 1, 1, map[uint64]bool{}
		}
		waiting := n.waiting
		n.waiting = nil
		n.mu.Unlock()
		for _, write := range waiting {
			write(err)
		}
	})
}

// recordAnswered records that a write was answered. If the cluster has forgotten the writer, the
// next write registers a new id.
func (n *sequencer) recordAnswered(id, seq uint64, code wire.Code) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.id != id {
		return
	}
	if code == wire.Code_CLIENT_GONE {
		n.id = 0
		return
	}
	n.beyond[seq] = true
	for n.beyond[n.ack] {
		delete(n.beyond, n.ack)
		n.ack++
	}
}
