package client

import "time"

// A session learns of its owner's crash from the standby stream. While that stream is planned but not open, a call would
// wait for half the response timeout instead. So the client watches the owner's packets during that time, and opens the
// stream early if a frame stays unacknowledged. A node that is only busy acknowledges packets, and gets no early streams.

const (
	// A live node acknowledges a packet within ackDelay and ackRTTs round trips. QUIC delays an acknowledgement by up to 25 ms.
	ackDelay = 35 * time.Millisecond
	ackRTTs  = 2
)

// silenceWatch is the state of that watch. The zero value watches nothing.
type silenceWatch struct {
	checkAt time.Duration // when to count the packets again; 0: never
	packets uint64        // the last count
	hasSent bool          // a frame was sent since that count, so the owner owes a packet
	isOver  bool          // it has opened the stream to this successor once
}

// watchesSilence reports whether a silent owner is a reason to open the planned standby stream early.
func (m *sessionMachine) watchesSilence() bool {
	return m.standby.openAt != 0 && !m.silence.isOver && m.state == stateServing && m.cfg.packetsReceived != nil && !m.serving.relay
}

// expectPacket is called when a frame has been sent to the owner.
func (m *sessionMachine) expectPacket(now time.Duration) {
	if !m.watchesSilence() {
		return
	}
	packets := m.cfg.packetsReceived(m.serving.id)
	if w := &m.silence; !w.hasSent || w.packets != packets { // otherwise an earlier frame is still unacknowledged
		m.checkSilenceLater(now, packets, true)
	}
}

func (m *sessionMachine) checkSilenceLater(now time.Duration, packets uint64, hasSent bool) {
	m.silence = silenceWatch{checkAt: now + ackDelay + ackRTTs*m.cfg.rtt(m.serving.id), packets: packets, hasSent: hasSent}
	m.out.wakeAt(m.silence.checkAt)
}

// tickSilence brings the planned standby stream forward if the owner owes a response, and acknowledges nothing.
func (m *sessionMachine) tickSilence(now time.Duration) {
	w := &m.silence
	if !m.watchesSilence() || !m.out.reached(now, w.checkAt) {
		return
	}
	_, owesResponse := m.silentSince()
	switch packets := m.cfg.packetsReceived(m.serving.id); {
	case !owesResponse:
		*w = silenceWatch{}
	case packets != w.packets:
		m.checkSilenceLater(now, packets, false)
	case !w.hasSent: // the owner has acknowledged the request, and may have died since
		m.sendAck()
		m.checkSilenceLater(now, packets, true)
	default:
		*w = silenceWatch{isOver: true}
		openAt := now
		if m.cfg.hedgeDelay(nodeAddr(m.standby.successor)) > 0 { // a new connection waits for its turn in the reconnect window
			openAt += m.storm.delay(m.cfg.slot)
		}
		m.standby.openAt = min(m.standby.openAt, openAt)
		m.tickStandby(now)
	}
}
