package rpcnet

import (
	"sync"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// heartbeatsMissed is the number of unanswered heartbeats after which a client
// counts as lost.
const heartbeatsMissed = 3

// Heartbeats are for clients on transports that do not report the loss of the
// peer: a WebSocket may look healthy for minutes after the machine behind it is
// lost. The server sends them because a browser slows down the timers of a
// hidden page, but delivers its messages on time. The heartbeat is AckWanted:
// each client responds with a PushAck, which changes nothing if there is
// nothing new to acknowledge.

// activityReader reads from a Stream and records that the client is alive, even
// in the middle of a large frame. It also counts the buffer that it reads into.
type activityReader Stream

func (r *activityReader) Read(b []byte) (int, error) {
	r.input.Set(r.holding, max(cap(r.buf), r.frameBytes+len(b)))
	n, err := r.r.Read(b)
	r.frameBytes += n
	if n > 0 {
		r.received.Store(true)
	}
	return n, err
}

// startHeartbeat sends heartbeats on the stream, if its connection needs them,
// until stop is called. It resets the stream if the client does not respond.
func (st *Stream) startHeartbeat() (stop func()) {
	every := st.conn.heartbeat
	if every == 0 {
		return func() {}
	}
	var mu sync.Mutex
	var timer env.Timer
	missed, stopped := 0, false
	var beat func()
	beat = func() {
		mu.Lock()
		defer mu.Unlock()
		missed++
		if st.received.Swap(false) {
			missed = 0
		}
		switch {
		case stopped || st.isEnded():
			return
		case missed >= heartbeatsMissed:
			st.Reset(wire.Code_DEADLINE_EXCEEDED)
			st.cancel()
			return
		}
		_ = st.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_AckWanted{AckWanted: &wire.AckWanted{}}})
		timer = st.srv.cfg.Clock.AfterFunc(every, beat)
	}
	mu.Lock()
	defer mu.Unlock()
	timer = st.srv.cfg.Clock.AfterFunc(every, beat)
	return func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
		timer.Stop()
	}
}
