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

// peerWriter is the one writer of a connection: frames that arrive while a
// write is under way go out together in the next one, since wake-ups and system
// calls, not bytes, are the cost.
type peerWriter struct {
	conn    net.Conn
	silence time.Duration
	fail    func(error)   // called once, when writing fails
	wake    chan struct{} // something is pending
	done    chan struct{} // closed by close
	large   atomic.Uint64 // writes that the far side took

	mu      sync.Mutex
	pending []byte
	closed  bool
}

func newPeerWriter(conn net.Conn, silence time.Duration, fail func(error)) *peerWriter {
	return &peerWriter{conn: conn, silence: silence, fail: fail,
		wake: make(chan struct{}, 1), done: make(chan struct{})}
}

// send queues a frame; it never blocks. The error is errPeerNotSent after
// close, OVERLOADED when too much waits, FRAME_TOO_LARGE, or the encoder's. In
// all cases nothing was queued.
func (w *peerWriter) send(m proto.Message) error {
	w.mu.Lock()
	if w.closed {
		w.mu.Unlock()
		return errPeerNotSent
	}
	if len(w.pending) > peerPendingBytesMax {
		w.mu.Unlock()
		return wire.Errorf(wire.Code_OVERLOADED, "%d bytes wait to be sent to %s; it does not keep up", peerPendingBytesMax, w.conn.RemoteAddr())
	}
	var err error
	w.pending, err = rpcnet.AppendFrame(w.pending, m, wire.PeerFrameBytesMax)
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

// close makes run return, once the write under way has. The caller closes the
// connection too.
func (w *peerWriter) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.closed {
		w.closed = true
		close(w.done)
	}
}

// run writes until close or an error. It is its caller's goroutine.
func (w *peerWriter) run() {
	var out []byte
	for {
		select {
		case <-w.done:
			return
		case <-w.wake:
		}
		// Others that are ready to run may have frames for it, too (see connWriter).
		runtime.Gosched()
		w.mu.Lock()
		out, w.pending = w.pending, out[:0]
		w.mu.Unlock()
		for rest := out; len(rest) > 0; {
			chunk := rest[:min(len(rest), peerChunkBytes)]
			_ = w.conn.SetWriteDeadline(env.Deadline(peerWriteTimeout))
			if _, err := w.conn.Write(chunk); err != nil {
				w.fail(err)
				return
			}
			rest = rest[len(chunk):]
			if len(rest) > 0 {
				// A far side that takes this much is alive, though it may have
				// nothing to say before it has all. (Small writes prove nothing:
				// they end in this host's own buffers.)
				_ = w.conn.SetReadDeadline(env.Deadline(w.silence))
				w.large.Add(1)
			}
		}
		if cap(out) > peerBufferKeepBytes {
			out = nil
		}
	}
}
