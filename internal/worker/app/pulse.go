package app

import (
	"context"
	"errors"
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

// ping sends a ping, and returns a channel that is closed by its pong.
func (c *conn) ping() <-chan struct{} {
	pong := make(chan struct{})
	go func() {
		// Ping returns when the WebSocket closes. A context that ended during its write would close the WebSocket
		// before the app has got its error.
		if c.ws.Ping(context.Background()) == nil {
			c.pulse.hear()
			close(pong)
		}
	}()
	return pong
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
