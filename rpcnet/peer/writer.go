package peer

import (
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// frameWriter is the only writer of a connection. Frames that are queued during
// a write are batched into the next write, because wake-ups and system calls
// cost more than bytes.
type frameWriter struct {
	conn           net.Conn
	readTimeout    time.Duration
	fail           func(error)   // called once, when writing fails
	wake           chan struct{} // signals pending frames
	done           chan struct{} // closed by close
	chunksAccepted atomic.Uint64 // chunks of large writes that the peer accepted
	unsent         *unsentBytes  // nil at the calling side

	mu      sync.Mutex
	pending []byte
	closed  bool
}

func newFrameWriter(conn net.Conn, silence time.Duration, fail func(error)) *frameWriter {
	return &frameWriter{conn: conn, readTimeout: silence, fail: fail,
		wake: make(chan struct{}, 1), done: make(chan struct{})}
}

// send queues a frame without blocking. It fails, queueing nothing, with
// errNotSent after close, OVERLOADED if the queue is full, FRAME_TOO_LARGE, or
// an encoding error.
func (w *frameWriter) send(m proto.Message) error {
	w.mu.Lock()
	if w.closed {
		w.mu.Unlock()
		return errNotSent
	}
	if len(w.pending) > pendingBytesMax {
		w.mu.Unlock()
		return wire.Errorf(
			wire.Code_OVERLOADED,
			"%d bytes wait to be sent to %s; it does not keep up",
			pendingBytesMax,
			w.conn.RemoteAddr(),
		)
	}
	before := len(w.pending)
	var err error
	w.pending, err = rpcnet.AppendFrame(w.pending, m, wire.PeerFrameBytesMax)
	w.unsent.add(len(w.pending) - before)
	w.mu.Unlock()
	if err != nil {
		return err
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
	return nil
}

// close makes run return after the current write. The caller must close the
// connection.
func (w *frameWriter) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.closed = true
		close(w.done)
	}
}

// run writes queued frames until close or an error.
func (w *frameWriter) run() {
	var out []byte
	for {
		select {
		case <-w.done:
			return
		case <-w.wake:
		}
		// Yield, so that other runnable goroutines can add frames to this batch.
		runtime.Gosched()
		w.mu.Lock()
		out, w.pending = w.pending, out[:0]
		w.mu.Unlock()
		for rest := out; len(rest) > 0; {
			chunk := rest[:min(len(rest), chunkBytes)]
			_ = w.conn.SetWriteDeadline(env.DeadlineAfter(writeTimeout))
			if _, err := w.conn.Write(chunk); err != nil {
				w.fail(err)
				return
			}
			rest = rest[len(chunk):]
			if len(rest) > 0 {
				// A peer that accepts this much is alive, even if it cannot respond
				// before it has the whole frame. Small writes prove nothing, because
				// they fit in this host's buffers.
				_ = w.conn.SetReadDeadline(env.DeadlineAfter(w.readTimeout))
				w.chunksAccepted.Add(1)
			}
		}
		w.unsent.add(-len(out))
		if cap(out) > bufferKeepBytes {
			out = nil
		}
	}
}
