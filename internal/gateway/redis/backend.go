package redis

import (
	"crypto/rand"
	"encoding/binary"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Backend is the cluster's key space as the gateway uses it. No method blocks,
// and done is called once, on any goroutine, which it must not hold up. While the
// cluster elects a leader Query and Write wait: an error never means "ask again".
type Backend interface {
	// Read answers as Query does, if it can do so at once. Otherwise it returns nil.
	Read(q *wire.KeyQuery) *wire.KeyAnswer
	// Get returns the string that a key holds. It reports false if only Read or Query has the
	// answer.
	Get(key []byte) (value string, ok bool)
	// Query answers from a state that holds all that was acknowledged before the call.
	Query(q *wire.KeyQuery, done func(*wire.KeyAnswer, error))
	// Write takes effect once, however often it is sent with the same writer and number.
	// Errors: CLIENT_GONE and REPLY_GONE (it may have taken effect), SHUTTING_DOWN (so may
	// it), TOO_MANY (it has not: the writer has to acknowledge answers first), others (it has
	// not).
	Write(w *wire.KeyWrite, done func(*wire.KeyAnswer, error))
}

// numbered gives writes their writer and number.
type numbered struct {
	backend Backend

	mu     sync.Mutex
	id     uint64 // 0: the cluster does not know this writer yet
	next   uint64
	ack    uint64          // lowest number without an answer
	beyond map[uint64]bool // answered numbers above ack
	// waiting are the writes that came while the writer was being registered; nil: it
	// is not.
	waiting []func(error)
}

// write numbers a write and sends it.
func (n *numbered) write(w *wire.KeyWrite, done func(*wire.KeyAnswer, error)) {
	n.mu.Lock()
	if n.id == 0 {
		first := n.waiting == nil
		n.waiting = append(n.waiting, func(err error) {
			if err != nil {
				done(nil, err)
				return
			}
			n.write(w, done)
		})
		n.mu.Unlock()
		if first {
			n.register()
		}
		return
	}
	w.Writer, w.Seq, w.Ack = n.id, n.next, n.ack
	n.next++
	n.mu.Unlock()
	n.send(w, time.Now(), done)
}

const (
	// roomPause is how soon a write is sent again that the cluster had no room for, as it
	// keeps all answers since the oldest write under way. After roomTime no client waits.
	roomPause = 10 * time.Millisecond
	roomTime  = 70 * time.Second
)

func (n *numbered) send(w *wire.KeyWrite, since time.Time, done func(*wire.KeyAnswer, error)) {
	n.backend.Write(w, func(a *wire.KeyAnswer, err error) {
		code := wire.CodeOf(err)
		if code == wire.Code_TOO_MANY && time.Since(since) < roomTime {
			time.AfterFunc(roomPause, func() { n.send(n.renewed(w), since, done) })
			return
		}
		n.settle(w.GetWriter(), w.GetSeq(), code)
		done(a, err)
	})
}

// renewed returns a write with what has been acknowledged since.
func (n *numbered) renewed(w *wire.KeyWrite) *wire.KeyWrite {
	n.mu.Lock()
	defer n.mu.Unlock()
	ack := w.GetAck()
	if n.id == w.GetWriter() {
		ack = n.ack
	}
	return &wire.KeyWrite{Writer: w.GetWriter(), Seq: w.GetSeq(), Ack: ack, Ops: w.GetOps(), Again: true, User: w.GetUser(), WorkMax: w.GetWorkMax()}
}

// register makes the writer known. Writes wait for it.
func (n *numbered) register() {
	var b [8]byte
	_, _ = rand.Read(b[:]) // it never fails
	id := binary.BigEndian.Uint64(b[:]) | 1
	n.backend.Write(&wire.KeyWrite{Writer: id}, func(_ *wire.KeyAnswer, err error) {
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

// settle notes an answer. A writer that the cluster has forgotten is followed by
// another.
func (n *numbered) settle(id, seq uint64, code wire.Code) {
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
