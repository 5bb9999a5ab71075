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

// A connection ends with its app's process, or because the link between them breaks. Only the former can be the fault of a
// request or a task. A node learns that it was the latter when the same process connects again.

const (
	// A link is unsteady once it has broken twice within steadyAfter, and until it has not broken for that long.
	steadyAfter = 10 * time.Second
	// processesMax bounds the table of processes.
	processesMax = 4 * ConnsMax
)

// process is the process of an app, over all its connections to this node. It is nil if the app has sent no id.
type process struct {
	mu            sync.Mutex
	returned      chan struct{} // closed and replaced by each hello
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

// noteBreak records that a connection has ended although the app has not left.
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

// hasSteadyLink reports whether the link can be expected to outlast a run.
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

// greet returns the process of a connection that has sent its hello. A full table keeps only the processes of conns.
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

// pardon is closed when a lost exchange has turned out to be a broken link. It is nil if that cannot happen.
type pardon <-chan struct{}

// pardon returns the pardon of an exchange that was lost. There is none if the app was silent, because a blocked app returns
// too, or if a message has ended the connection, because it would do so again.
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

// await reports whether the pardon is granted within a time, and before ctx ends.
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
