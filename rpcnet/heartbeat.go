package rpcnet

import (
	"sync"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// heartbeatsMissed is after how many unanswered heartbeats a client counts as lost.
const heartbeatsMissed = 3

// Heartbeats are for clients on transports that do not report the loss of the other
// end: a WebSocket may look healthy for minutes after the machine behind it is lost.
// The server sends them because a browser slows down the timers of a hidden page, but
// delivers its messages on time. The heartbeat is AckWanted: each client answers it
// with a PushAck, which changes nothing if there is nothing new to acknowledge.

// heardReader reads from a Stream and notes that the client lives, also while a large frame
// is on its way.
type heardReader Stream

func (r *heardReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	if n > 0 {
		r.heard.Store(true)
	}
	return n, err
}

// startHeartbeat sends heartbeats on the stream, if its connection wants them, until
// stop is called. It resets a stream whose client does not answer.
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
		if st.heard.Swap(false) {
			missed = 0
		}
		switch {
		case stopped || st.isEnded():
			return
		case missed >= heartbeatsMissed:
			st.out.reset(wire.Code_DEADLINE_EXCEEDED)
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
