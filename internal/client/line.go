package client

import (
	"context"
	"io"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// This file watches the line, which is the connection of the serving route. A session that only reads has no request
// whose timeout would show that the line is dead, so it checks the line: when data stops that came at a steady pace,
// and when the connection has had no acknowledgement for a while. See "Slow and dead lines" in DESIGN.md.

const (
	// transferTimeouts is the least silence, in response timeouts, that a line gets in the middle of a large frame.
	transferTimeouts = 3
	// paceMax is the longest pause between two frames of data after which a session still expects a third.
	paceMax = time.Second
	// A client looks at its connections at the interval watchEvery, and checks one after idleCheckAfter without an
	// acknowledgement. That is a little earlier than QUIC's keepalive, whose place the probe takes.
	watchEvery     = 500 * time.Millisecond
	idleCheckAfter = 3 * watchEvery
	// flowBytesMin is how many bytes within watchEvery show that a node gets the client's acknowledgements. Without
	// them it fills its congestion window once, and then sends two packets at a time (RFC 9002, 6.2.4).
	flowBytesMin = 2500
	// recoveryPoll is how often a session looks whether a silent line has answered after all.
	recoveryPoll = 50 * time.Millisecond
)

// lineWatch is a session's knowledge of its line. The zero value expects nothing.
type lineWatch struct {
	dataAt        time.Duration // when data last arrived that no request had asked for
	gap           time.Duration // the longest recent pause between such frames
	checkAt       time.Duration // when the next one is overdue; 0: none is expected
	checkedAt     time.Duration // when the running check began; 0: none runs
	isDownloading bool          // a part of a frame has arrived
}

// noteFrame is called for each frame from the serving route.
func (m *sessionMachine) noteFrame(now time.Duration, f *wire.ServerFrame) {
	m.line.isDownloading = false
	switch f.Kind.(type) {
	case *wire.ServerFrame_Push, *wire.ServerFrame_Signals, *wire.ServerFrame_StreamOutput, *wire.ServerFrame_FollowedReply:
		m.noteData(now)
	}
}

func (m *sessionMachine) noteData(now time.Duration) {
	if !m.state.frozen() && m.ownerHasRequests() {
		m.lastActivity = now // a response may be queued behind the data
	}
	w := &m.line
	w.gap = min(max(now-w.dataAt, w.gap*3/4), 2*paceMax)
	w.dataAt, w.checkAt = now, 0
	if w.gap < paceMax && m.canProbe() {
		w.checkAt = now + max(2*w.gap, m.cfg.responseTimeout/probePart)
		m.out.wakeAt(w.checkAt)
	}
}

// handlePart is called when a part of a frame has arrived on a route.
func (m *sessionMachine) handlePart(now time.Duration, id int) {
	if m.serving != nil && m.serving.id == id {
		m.lastActivity, m.timeouts = now, 0
		m.line.isDownloading, m.line.checkedAt = true, 0
	}
}

// handleFlow is called while data flows on the line. The full queue of a slow line can drop each acknowledgement of a
// probe, and the same packet of a frame, for many seconds.
func (m *sessionMachine) handleFlow(now time.Duration) {
	m.line.checkedAt = 0
	if m.line.isDownloading {
		m.handlePart(now, m.serving.id)
	}
}

// checkLine begins a check of the line, unless one runs.
func (m *sessionMachine) checkLine(now time.Duration) {
	if m.state == stateServing && m.canProbe() && m.line.checkedAt == 0 {
		m.line.checkedAt = now
		m.sendProbe(now)
		m.out.wakeAt(now + m.cfg.responseTimeout/probePart)
	}
}

// tickLine begins a check when data is overdue, and starts a lookup if the node acknowledges nothing for lineTimeout.
func (m *sessionMachine) tickLine(now time.Duration) {
	w := &m.line
	switch {
	case w.checkedAt == 0:
	case m.state != stateServing || m.cfg.gotPackets(m.serving.id):
		w.checkedAt = 0
	case m.out.reached(now, max(w.checkedAt+m.lineTimeout(), m.probedAt+m.lineTimeout()/probePart)):
		w.checkedAt = 0
		m.doubtLine(now, now+m.reconnectDelay())
	}
	if m.out.reached(now, w.checkAt) { // last, because gotPackets restarts only when the runner has sent the probe
		w.checkAt = 0
		m.checkLine(now)
	}
}

// lineTimeout returns how long a line may take to acknowledge a probe.
func (m *sessionMachine) lineTimeout() time.Duration {
	timeout := m.cfg.responseTimeout
	if m.line.isDownloading {
		timeout *= transferTimeouts
	}
	return max(timeout, timeoutRTTs*m.cfg.rtt(m.serving.id))
}

// doubtLine starts a lookup at the time at, because a probe was not acknowledged. The serving route stays open.
func (m *sessionMachine) doubtLine(now, at time.Duration) {
	if m.serving.addr != nodeAddr(m.owner) { // it may be a balancer's, and a second connection may reach another node
		m.out.add(action{kind: actRetire, route: m.serving.id})
	}
	m.doubtOwner(now, lookup{nextAt: at, avoid: m.serving.addr, isLineSilent: true})
	m.out.wakeAt(now + recoveryPoll)
}

// tickRecovery ends the lookup of doubtLine if the line answers before another node has got the request to attach.
func (m *sessionMachine) tickRecovery(now time.Duration) {
	l := &m.lookup
	if m.state != stateDoubting || !l.isLineSilent {
		return
	}
	if !m.cfg.gotPackets(m.serving.id) || l.attempt != nil && l.attempt.opened {
		m.out.wakeAt(now + recoveryPoll)
		return
	}
	m.lastActivity = now
	m.confirmOwner()
}

// isOffline reports whether the session has lost its owner, or has reason to think so. A move does not count.
func (m *sessionMachine) isOffline() bool {
	return m.state == stateLost || m.lookup.isLineSilent || m.state == stateFrozenLost && m.lookup.round > 0
}

// progressReader calls onPart when a Read returns fewer bytes than were wanted: the rest of a frame is on its way.
type progressReader struct {
	io.Reader
	onPart func()
}

func (r *progressReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if 0 < n && n < len(b) {
		r.onPart()
	}
	return n, err
}

// connSilence says since when a connection has had the same AckMark.
type connSilence struct {
	mark     rpcnet.AckMark
	since    time.Duration
	received uint64 // the connection's count of bytes at the last look
}

// watchLines has the sessions check their idle connections, until ctx ends. One session probes for all that share a
// connection. The others join in only if that probe is not acknowledged.
func (c *Client) watchLines(ctx context.Context) {
	var before map[*rpcnet.PooledConn]connSilence
	for env.Sleep(ctx, c.cfg.Clock, watchEvery) == nil {
		seen := map[*rpcnet.PooledConn]connSilence{}
		for _, s := range c.listSessions() {
			s.do(func(now time.Duration) {
				if s.machine.state != stateServing {
					return
				}
				pc := s.streams[s.machine.serving.id].pc
				last, isKnown := before[pc]
				silence := connSilence{pc.AckMark(), now, pc.Stats().BytesReceived}
				if isKnown && silence.mark == last.mark {
					silence.since = last.since
				}
				wait := idleCheckAfter
				if _, hasProber := seen[pc]; hasProber {
					wait += max(watchEvery, timeoutRTTs*pc.Stats().SmoothedRTT)
				}
				seen[pc] = silence
				switch {
				case isKnown && silence.received-last.received >= flowBytesMin:
					s.machine.handleFlow(now)
				case now-silence.since >= wait:
					s.machine.checkLine(now)
				}
			})
		}
		before = seen
	}
}
