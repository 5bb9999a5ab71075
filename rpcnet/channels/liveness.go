package channels

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/baton-cluster/baton/internal/env"
)

const (
	// silenceChecks is how often in Config.SilenceMax an end looks whether a record has arrived.
	silenceChecks = 3
	// afterPart is the channel of the ping that follows each part of a client's large write. The responses show all
	// sessions of the connection that the line carries bytes.
	afterPart = 1
	// partTime is how long a part takes on a slow line.
	partTime = time.Second
)

// liveness is what one end knows about the health of the other.
type liveness struct {
	records  atomic.Uint64 // received
	isCutOff atomic.Bool   // see lacksLeader

	unconfirmedParts atomic.Int64 // the pings of afterPart without a response
	isDownloading    atomic.Bool  // the last data was a part, so more is on its way

	mu       sync.Mutex
	pingedAt time.Duration // valid while isPinged
	isPinged bool          // a ping has no response yet
	rtt      time.Duration // of the latest ping
	// cutOffAt is from when a further response without a leader shows more than an election; 0 after any other response.
	cutOffAt time.Duration
}

// lacksLeader reports whether the node has had no leader for a while. A client then opens no further channel: its next
// connection may reach another node behind the same address.
func (l *liveness) lacksLeader() bool { return l.isCutOff.Load() }

// isPart reports whether a record with n bytes of data seems to be a part of a large write, and not its last.
func (c *Conn) isPart(n int) bool {
	return c.cfg.IsWebSocket && (n == partBytes || n == firstPartBytes)
}

func (c *Conn) watchLiveness() {
	c.watchSilence(0, 0)
	if c.isClient {
		c.cfg.Workers.Go(func() {
			for c.Ping(); env.Sleep(c.ctx, c.cfg.Clock, c.cfg.PingEvery) == nil; {
				if !c.Ping() { // the response may be queued behind much data
					c.out.post(RecordHeartbeat, 0, nil)
				}
			}
		})
	}
}

// watchSilence sends a node's heartbeats, and ends the connection once the count of records has stayed the same for
// SilenceMax. The last check has counted before, as have the missed checks before it.
func (c *Conn) watchSilence(before uint64, missed int) {
	c.cfg.Clock.AfterFunc(c.cfg.SilenceMax/silenceChecks, func() {
		records := c.life.records.Load()
		missed++
		if records != before {
			missed = 0
		}
		if missed == silenceChecks || c.ctx.Err() != nil {
			c.cancel()
			return
		}
		if c.cfg.IsWebSocket && !c.isClient {
			c.out.post(RecordHeartbeat, 0, nil)
		}
		c.watchSilence(records, missed)
	})
}

// Ping makes a client ask for a sign of life, and reports false if it still waits for one. It does not block.
func (c *Conn) Ping() bool {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	if c.life.isPinged {
		return false
	}
	c.life.isPinged = true
	c.life.pingedAt = c.cfg.Clock.Now()
	c.out.post(RecordPing, 0, nil)
	return true
}

// handlePing responds to a client's ping, or records the node's response.
func (c *Conn) handlePing(id uint32, payload []byte) {
	if !c.isClient {
		state := []byte{0}
		if c.cfg.HasLeader() {
			state[0] = 1
		}
		c.out.post(RecordPing, id, state)
		return
	}
	l := &c.life
	if id == afterPart {
		l.unconfirmedParts.Add(-1)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := c.cfg.Clock.Now()
	l.isPinged = false
	l.rtt = now - l.pingedAt
	if len(payload) != 1 || payload[0] != 0 {
		l.cutOffAt = 0
	} else if l.cutOffAt == 0 {
		l.cutOffAt = now + c.cfg.PingEvery/2
	}
	l.isCutOff.Store(l.cutOffAt != 0 && now >= l.cutOffAt)
}

// ConnectionStats has the round trip of a client's latest ping, and counts records as packets. While parts are on their
// way, SmoothedRTT allows for one before the next response.
func (c *Conn) ConnectionStats() quic.ConnectionStats {
	c.life.mu.Lock()
	defer c.life.mu.Unlock()
	expected := min(c.life.rtt, partTime) // a longer one has waited behind parts
	if c.life.unconfirmedParts.Load() > 0 || c.life.isDownloading.Load() {
		expected = partTime
	}
	return quic.ConnectionStats{LatestRTT: c.life.rtt, SmoothedRTT: expected, PacketsReceived: c.life.records.Load()}
}
