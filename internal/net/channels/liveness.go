package channels

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
)

// leaderlessPingsMax is after how many consecutive responses without a leader a client opens no further channel. Its
// next connection may reach another node behind the same address.
const leaderlessPingsMax = 2

// liveness is what one end knows about the health of the other.
type liveness struct {
	records    atomic.Uint64 // received
	leaderless atomic.Int64  // consecutive responses to pings that report no leader

	mu       sync.Mutex
	pingedAt time.Duration // valid while isPinged
	isPinged bool          // a ping has no response yet
	rtt      time.Duration // of the latest ping
}

func (l *liveness) lacksLeader() bool { return l.leaderless.Load() >= leaderlessPingsMax }

func (c *Conn) watchLiveness() {
	c.watchSilence(0)
	if c.isClient {
		c.cfg.Workers.Go(func() {
			for c.Ping(); env.Sleep(c.ctx, c.cfg.Clock, c.cfg.PingEvery) == nil; {
				c.Ping()
			}
		})
	}
}

// watchSilence ends the connection after a period of SilenceMax in which the count of records stays the same.
func (c *Conn) watchSilence(before uint64) {
	c.cfg.Clock.AfterFunc(c.cfg.SilenceMax, func() {
		if now := c.life.records.Load(); now != before && c.ctx.Err() == nil {
			c.watchSilence(now)
		} else {
			c.cancel()
		}
	})
}

// Ping makes a client ask for a sign of life, unless it still waits for one. It does not block.
func (c *Conn) Ping() {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	if !c.life.isPinged {
		c.life.isPinged = true
		c.life.pingedAt = c.cfg.Clock.Now()
		c.out.post(RecordPing, 0, nil)
	}
}

// handlePing responds to a client's ping, or records the node's response.
func (c *Conn) handlePing(payload []byte) {
	if !c.isClient {
		state := []byte{0}
		if c.cfg.HasLeader() {
			state[0] = 1
		}
		c.out.post(RecordPing, 0, state)
		return
	}
	if len(payload) == 1 && payload[0] == 0 {
		c.life.leaderless.Add(1)
	} else {
		c.life.leaderless.Store(0)
	}
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	c.life.isPinged = false
	c.life.rtt = c.cfg.Clock.Now() - c.life.pingedAt
}

// ConnectionStats has the round trip of a client's latest ping, and counts records as packets.
func (c *Conn) ConnectionStats() quic.ConnectionStats {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	return quic.ConnectionStats{LatestRTT: c.life.rtt, SmoothedRTT: c.life.rtt, PacketsReceived: c.life.records.Load()}
}
