package app

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// pingEvery is how often a node pings each app. At the same interval the node checks that the app's token is still
	// valid, and whether the app needs a new list of nodes.
	pingEvery = time.Second
	// An app counts as silent once it has left silentAfter pings unanswered and has sent nothing else. A silent app
	// gets no further work. After lostAfter unanswered pings, the node closes the connection.
	silentAfter = 1
	lostAfter   = 10
)

var errSilent = errors.New("no response to ten pings")

// pulse tracks whether an app responds. It counts unanswered pings instead of elapsed time, so that a node whose own
// process was paused does not take its apps for dead.
type pulse struct {
	unanswered atomic.Int32  // pings since the app's last message or pong
	silences   atomic.Uint32 // how often the app has stopped answering pings
}

func (p *pulse) hear() { p.unanswered.Store(0) }

// isSilent reports whether the app has stopped answering pings. The latest ping does not count, because its pong may
// still be on its way.
func (p *pulse) isSilent() bool { return p.unanswered.Load() > silentAfter }

// checkPulse pings the app, or ends the connection if the app has left lostAfter pings unanswered. It is called every
// pingEvery.
func (c *conn) checkPulse() {
	switch c.pulse.unanswered.Add(1) {
	case lostAfter + 1:
		c.end(errSilent)
		return
	case silentAfter + 1:
		c.pulse.silences.Add(1)
	}
	c.ping()
}

// ping pings the app, and returns a channel that is closed when the pong arrives. Concurrent callers may share a ping,
// but that ping is always sent after their calls.
func (c *conn) ping() <-chan struct{} {
	return c.pinger.ping(func() bool {
		// Ping returns when the WebSocket closes. A context that ended during its write would close the WebSocket
		// before the app has got its error.
		if c.ws.Ping(context.Background()) != nil {
			return false
		}
		c.pulse.hear()
		return true
	})
}

// pinger keeps at most one ping to an app in flight. All callers that want a ping in the meantime share the next ping.
// The limit is needed because the npm package ws 8.23 ends a connection on which it has 60 pongs to send. The zero
// value is ready to use.
type pinger struct {
	mu        sync.Mutex
	isPinging bool
	next      chan struct{} // closed by the pong of the next ping; nil if no caller waits for a next ping
}

// ping requests a ping, and returns a channel that is closed when that ping has been answered. The callback send runs
// on another goroutine: it sends one ping, waits for the pong, and reports success. After send has failed once, no
// further ping is sent and no further channel is closed.
func (p *pinger) ping(send func() bool) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next == nil {
		p.next = make(chan struct{})
	}
	if !p.isPinging {
		p.isPinging = true
		go func() {
			for pong := p.takeNext(); pong != nil && send(); pong = p.takeNext() {
				close(pong)
			}
		}()
	}
	return p.next
}

// takeNext returns the channel that the pong of the next ping must close. If no caller waits for another ping, it
// returns nil and records that pinging has stopped.
func (p *pinger) takeNext() chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := p.next
	p.next = nil
	p.isPinging = next != nil
	return next
}

// wasResponsive reports whether the app has answered pings throughout a request. The parameter silences is the value
// that c.pulse.silences had when the request began. wasResponsive also sends a new ping, and waits up to pingEvery for
// the pong.
func (c *conn) wasResponsive(silences uint32) bool {
	if c.pulse.silences.Load() != silences {
		return false
	}
	select {
	case <-c.ping():
		return true
	case <-time.After(pingEvery):
	case <-c.ctx.Done():
	}
	return false
}
