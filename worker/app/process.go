package app

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/wire"
)

// The connection to an app ends either because the app's process has ended, or because the network link has broken.
// Only the end of the process can be the fault of a request or a task. The node learns that only the link had broken
// when the same process connects again.

const (
	// steadyAfter defines when the network link to an app counts as unreliable: from the moment that it has broken
	// twice within steadyAfter, until it has not broken for steadyAfter. The node does not report such an app to the
	// log, so sessions are placed elsewhere.
	steadyAfter = 10 * time.Second
	// processesMax bounds the processes of apps that a node remembers, including the processes that have disconnected.
	processesMax = 4 * ConnsMax
)

// process is what a node remembers of an app's process from one connection to the next. A nil *process stands for an
// app that has sent no process id.
type process struct {
	mu            sync.Mutex
	returned      chan struct{} // closed and replaced each time the process connects again
	brokeAt       time.Time
	unsteadyUntil time.Time
}

// nextHello returns a channel that is closed when the process connects again.
func (p *process) nextHello() <-chan struct{} {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.returned
}

func (p *process) noteHello() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.returned)
	p.returned = make(chan struct{})
}

// noteBreak records that a connection of the process has ended unexpectedly, without the app having announced that it
// leaves.
func (p *process) noteBreak() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Sub(p.brokeAt) < steadyAfter {
		p.unsteadyUntil = now.Add(steadyAfter)
	}
	p.brokeAt = now
}

// hasSteadyLink reports whether the network link to the process is reliable enough to give it work. The result is false
// for steadyAfter once the link has broken twice in quick succession.
func (p *process) hasSteadyLink() bool {
	if p == nil {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return !time.Now().Before(p.unsteadyUntil)
}

// processes holds the processes that are or were connected, by the hash of their token and their id.
type processes map[[2]string]*process

// greet returns the record of the process behind a new connection, or nil if the app has sent no process id. If the
// process is known, greet signals that it has connected again. Otherwise greet adds the process; if the table is full,
// it first drops all processes that have no connection in conns.
func (ps processes) greet(c *conn, conns []*conn) *process {
	if c.processID == "" {
		return nil
	}
	key := [2]string{string(c.tokenHash), c.processID}
	if p := ps[key]; p != nil {
		p.noteHello()
		return p
	}
	if len(ps) >= processesMax {
		connected := map[*process]bool{}
		for _, other := range conns {
			connected[other.process] = true
		}
		maps.DeleteFunc(ps, func(_ [2]string, p *process) bool { return !connected[p] })
	}
	ps[key] = &process{returned: make(chan struct{})}
	return ps[key]
}

// pardon is a channel that clears a request of the suspicion that it has crashed its app. The channel is closed when
// the app's process connects again, which proves that only the network link had broken. A nil pardon is never granted.
type pardon <-chan struct{}

// pardon returns a channel that is closed if the app's process connects again after the connection has ended during
// this exchange. That would prove that the request has not crashed the app. pardon returns nil if a new connection
// would prove nothing: if the app had stopped answering pings, because an app that a request has blocked also
// reconnects; or if an invalid or oversized message has ended the connection, because a retry would send that message
// again.
func (x *exchange) pardon() pardon {
	cause := context.Cause(x.conn.ctx)
	if cause == nil || x.conn.pulse.isSilent() || errors.As(cause, new(*wire.Error)) ||
		websocket.CloseStatus(cause) == websocket.StatusMessageTooBig {
		return nil
	}
	return x.nextHello
}

func (p pardon) isGranted() bool {
	select {
	case <-p:
		return true
	default:
		return false
	}
}

// await waits until the app's process has connected again, for at most the given duration or until ctx ends. It reports
// whether the process has connected again.
func (p pardon) await(ctx context.Context, within time.Duration) bool {
	if p != nil {
		select {
		case <-p:
		case <-ctx.Done():
		case <-time.After(within):
		}
	}
	return p.isGranted()
}
