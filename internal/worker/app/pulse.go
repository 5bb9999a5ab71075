package app

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// pingEvery is the interval of pings, and of the checks of the token and the list of nodes.
	pingEvery = time.Second
	// An app is silent once it has left silentAfter pings unanswered, and has sent nothing else. It gets no further work
	// then. After lostAfter pings its connection ends.
	silentAfter = 1
	lostAfter   = 10
)

var errSilent = errors.New("no response to ten pings")

// pulse tracks whether an app responds. It counts pings instead of time, so that a node that has been paused blames no app.
type pulse struct {
	unanswered atomic.Int32  // pings since the app's last message or pong
	silences   atomic.Uint32 // how often the app has fallen silent
}

func (p *pulse) hear() { p.unanswered.Store(0) }

// isSilent does not count the latest ping, whose pong may be on its way.
func (p *pulse) isSilent() bool { return p.unanswered.Load() > silentAfter }

// checkPulse is called every pingEvery. It pings the app, or ends its connection.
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

// ping returns a channel that is closed by the pong of a ping that is sent from now on.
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

// pinger keeps one ping in flight at most, and lets all callers that come meanwhile share the next. The npm package ws
// 8.23 ends a connection on which it has 60 pongs to send. The zero value is ready to use.
type pinger struct {
	mu        sync.Mutex
	isPinging bool
	next      chan struct{} // of the ping that is yet to be sent, or nil
}

// ping returns a channel that is closed when a later call of send has returned true. Once send has failed, no channel is closed.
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

// takeNext returns the channel of the next ping, or nil if nobody wants one.
func (p *pinger) takeNext() chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	next := p.next
	p.next = nil
	p.isPinging = next != nil
	return next
}

// wasResponsive reports whether the app responds now, and has not been silent since pulse.silences had a value.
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
