package rpcnet

import (
	"crypto/x509"
	"errors"
	"sync"

	"github.com/quic-go/quic-go"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// errFinished is returned for a frame that is sent after the last frame.
var errFinished = wire.Errorf(wire.Code_UNAVAILABLE, "the stream has ended")

// SendQueue writes frames to one QUIC stream, in order, without blocking the
// sender. Frames are batched until the connection's writer flushes them. A
// flush writes directly into the stream's buffer if flow control allows,
// because waking a goroutine costs more than copying. Otherwise it appends to a
// backlog, which one goroutine drains.
type SendQueue struct {
	qs      MuxStream
	writer  writer             // schedules and runs this queue's flushes
	next    *SendQueue         // next in a sharedWriter's list; guarded by that writer's mutex
	limit   int                // bytes of backlog beyond which the stream is reset
	workers *sync.WaitGroup    // counts the goroutine that drains the backlog
	holding *connlimit.Holding // counts the queue's buffers; may be nil
	unsent  *unsentBytes       // of the connection; may be nil

	mu        sync.Mutex
	batch     []byte // whole frames, to be flushed
	scheduled bool   // a flush is scheduled
	backlog   []byte
	inWrite   int // bytes in drainBacklog's current Write
	writing   bool
	finished  bool  // the last frame was queued; FIN follows the backlog
	err       error // the stream is broken
	drained   chan struct{}
	buffers   connlimit.Gauge
}

// countBuffers records the size of the queue's buffers. q.mu is held.
func (q *SendQueue) countBuffers() { q.buffers.Set(q.holding, cap(q.batch)+cap(q.backlog)+q.inWrite) }

// batchBytesMax is the batch size beyond which a stream is flushed at once.
const batchBytesMax = 16 << 10

// Send encodes m and queues it. If last is set, the stream ends after it. It
// fails with FRAME_TOO_LARGE (nothing was sent), with OVERLOADED (the peer does
// not read; the stream has been reset), or because the stream is finished or
// broken.
func (q *SendQueue) Send(m proto.Message, last bool) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	b, err := encodeFrame(q.batch, m, wire.FrameBytesMax)
	if err != nil {
		return err
	}
	return q.storeBatchAndFlush(b, last)
}

// sendRaw queues b, a whole frame with its header.
func (q *SendQueue) sendRaw(b []byte, last bool) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.storeBatchAndFlush(append(q.batch, b...), last)
}

// storeBatchAndFlush stores b, the current batch plus one frame, and flushes it or
// schedules a flush. q.mu is held.
func (q *SendQueue) storeBatchAndFlush(b []byte, last bool) error {
	switch {
	case q.err != nil:
		return q.err
	case q.finished:
		return errFinished
	}
	q.batch = b
	if last || len(b) > batchBytesMax {
		return q.flushLocked(last)
	}
	if !q.scheduled {
		q.scheduled = true
		q.writer.add(q)
	}
	return nil
}

// flush writes the batch to the stream. The writer calls it once for each add.
func (q *SendQueue) flush() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.scheduled = false
	if len(q.batch) > 0 {
		_ = q.flushLocked(false) // the next send returns the error
	}
}

func (q *SendQueue) flushLocked(last bool) error {
	b := q.batch
	q.batch = b[:0]
	if cap(b) > FrameKeepBytes { // one large frame must not pin its memory
		q.batch = nil
	}
	defer q.countBuffers()
	return q.writeOrQueue(b, last)
}

// Finish queues the stream's end.
func (q *SendQueue) Finish() {
	q.mu.Lock()
	defer q.mu.Unlock()
	_ = q.flushLocked(true)
}

// writeOrQueue writes b to the stream if that does not block, and otherwise
// copies it to the backlog. q.mu is held.
func (q *SendQueue) writeOrQueue(b []byte, last bool) error {
	switch {
	case q.err != nil:
		return q.err
	case q.finished:
		return errFinished
	}
	if !q.writing && q.unsent.tryAdd(len(b)) {
		err := q.qs.TryWriteAll(b)
		if err == nil {
			if last {
				q.finished = true
				_ = q.qs.Close()
			}
			return nil
		}
		if !errors.Is(err, quic.ErrWouldBlock) {
			q.err = StreamError(err)
			return q.err
		}
	}
	if len(q.backlog)+q.inWrite+len(b) > q.limit {
		q.err = wire.Errorf(
			wire.Code_OVERLOADED,
			"the other end of the stream does not read: %d bytes are queued",
			len(q.backlog)+q.inWrite,
		)
		q.qs.CancelWrite(quic.StreamErrorCode(wire.Code_OVERLOADED))
		q.qs.CancelRead(quic.StreamErrorCode(wire.Code_OVERLOADED))
		q.signalDrained()
		return q.err
	}
	q.backlog = append(q.backlog, b...)
	q.finished = q.finished || last
	if !q.writing {
		q.writing = true
		q.workers.Go(q.drainBacklog)
	}
	return nil
}

func (q *SendQueue) drainBacklog() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.err == nil && len(q.backlog) > 0 {
		b := q.backlog
		q.backlog, q.inWrite = nil, len(b)
		q.mu.Unlock()
		_, err := q.qs.Write(b)
		q.mu.Lock()
		q.inWrite = 0
		if q.batch == nil && cap(b) <= FrameKeepBytes {
			q.batch = b[:0]
		}
		if err != nil && q.err == nil {
			q.err = StreamError(err)
		}
		q.countBuffers()
	}
	q.writing = false
	if q.finished && q.err == nil {
		_ = q.qs.Close()
	}
	q.signalDrained()
}

// signalDrained wakes the goroutines that wait on emptied. q.mu is held.
func (q *SendQueue) signalDrained() {
	if q.drained != nil {
		close(q.drained)
		q.drained = nil
	}
}

// BacklogDrained returns a channel that is closed once no backlog is left, or nil if
// there is none now.
func (q *SendQueue) BacklogDrained() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.writing || q.err != nil {
		return nil
	}
	if q.drained == nil {
		q.drained = make(chan struct{})
	}
	return q.drained
}

// Reset drops the queue and resets the stream with a code.
func (q *SendQueue) Reset(code wire.Code) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err == nil {
		q.err = wire.Errorf(code, "the stream was reset")
	}
	q.batch = nil
	q.backlog = nil
	q.qs.CancelWrite(quic.StreamErrorCode(code))
	q.qs.CancelRead(quic.StreamErrorCode(code))
	q.signalDrained()
}

// StreamError converts a quic-go error to a typed error. It keeps the code of the
// peer's reset or close if that is a wire.Code.
func StreamError(err error) error {
	if err == nil {
		return nil
	}
	if _, ok := errors.AsType[*wire.Error](err); ok {
		return err
	}
	code := wire.Code_UNAVAILABLE
	if s, ok := errors.AsType[*quic.StreamError](err); ok && s.Remote {
		code = knownCode(uint64(s.ErrorCode))
	}
	if a, ok := errors.AsType[*quic.ApplicationError](err); ok && a.Remote {
		code = knownCode(uint64(a.ErrorCode))
	}
	if t, ok := errors.AsType[*quic.TransportError](err); ok && !t.Remote && t.ErrorCode.IsCryptoError() {
		refusal := wire.Errorf(
			wire.Code_NOT_AUTHORISED,
			"the other end could not be authenticated (%v); check that both sides use the same CA and that its certificate has not expired",
			t,
		)
		if unknownAuthority, ok := errors.AsType[x509.UnknownAuthorityError](t); ok {
			return refusal.WithCause(unknownAuthority)
		}
		return refusal
	}
	if t, ok := errors.AsType[*quic.TransportError](err); ok && t.Remote && t.ErrorCode == quic.ConnectionRefused {
		return wire.Errorf(wire.Code_OVERLOADED, "the node accepts no more connections at present: try again, or use another node")
	}
	return wire.Errorf(code, "the connection was lost: %v", err)
}

// knownCode maps a peer's error number to a code; OK and unknown numbers become
// UNAVAILABLE.
func knownCode(n uint64) wire.Code {
	if n > 0 && n < 1<<31 {
		if _, ok := wire.Code_name[int32(n)]; ok {
			return wire.Code(n)
		}
	}
	return wire.Code_UNAVAILABLE
}

// CancelRead stops reading from the stream. Queued frames are still sent.
func (q *SendQueue) CancelRead() { q.qs.CancelRead(0) }
