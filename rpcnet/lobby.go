package rpcnet

import (
	"context"
	"sync"

	"github.com/baton-cluster/baton/rpcnet/connlimit"
)

// unauthenticatedStreamsMax is how many streams of a connection are served at once until its first login.
const unauthenticatedStreamsMax = 16

// lobby holds back the streams of a connection that has not logged in. They wait without a goroutine, and are not refused,
// because an honest client that returns opens the streams of all its sessions at once.
//
// The lobby accepts each stream as it arrives. The transport holds memory for a stream from then on, and only an accepted
// stream can be counted.
type lobby struct {
	holding *connlimit.Holding // of the connection

	mu       sync.Mutex
	changed  sync.Cond
	waiting  []MuxStream
	served   int  // streams that have left the lobby, and have not ended
	isClosed bool // the connection has logged in, or has ended
}

func newLobby(holding *connlimit.Holding) *lobby {
	l := &lobby{holding: holding}
	l.changed.L = &l.mu
	return l
}

// acceptStreams fills the lobby until ctx or the connection ends.
func (l *lobby) acceptStreams(ctx context.Context, mc MuxConn) {
	for ctx.Err() == nil {
		qs, err := mc.AcceptStream(ctx)
		if err != nil {
			break
		}
		l.holding.Grow(waitingStreamBytes)
		l.update(func() { l.waiting = append(l.waiting, qs) })
	}
	l.update(func() { l.isClosed = true })
}

func (l *lobby) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	l.changed.Signal()
}

// next returns the next stream when it may be served, and leave must follow. It returns nil once the lobby is closed and empty.
func (l *lobby) next() MuxStream {
	l.mu.Lock()
	defer l.mu.Unlock()
	for !l.isClosed && (len(l.waiting) == 0 || l.served >= unauthenticatedStreamsMax) {
		l.changed.Wait()
	}
	if len(l.waiting) == 0 {
		l.waiting = nil
		return nil
	}
	qs := l.waiting[0]
	l.waiting[0] = nil
	l.waiting = l.waiting[1:]
	l.served++
	l.holding.Grow(-waitingStreamBytes)
	return qs
}

// leave records that a stream from next has ended.
func (l *lobby) leave() { l.update(func() { l.served-- }) }
