package contact

import "time"

const (
	// waitsPerPing is about how often a ping waits for a processor at one server.
	waitsPerPing = 4
	// timePerByte is how long each byte of a round's Raft traffic may delay a ping, as on a link of 1 MB/s.
	timePerByte = time.Microsecond
)

// load estimates by how much a server's own work delays its pings and responses. Such a delay is no fault: the work
// would follow the leadership or the sessions to the next server, and make that one late.
type load struct {
	traffic uint64        // Facts.Traffic of the current round
	due     time.Duration // when the next round should begin
	delay   time.Duration // the estimate at the start of the current round
}

// beginRound updates the estimate. Traffic comes in bursts, so the estimate falls at most by half.
func (l *load) beginRound(now, length time.Duration, traffic uint64) {
	l.delay = max(l.delay/2, l.processorDelay(now)+time.Duration(traffic-l.traffic)*timePerByte)
	l.delay = min(l.delay, busyRoundsMax*length)
	l.traffic = traffic
	l.due = now + length
}

// estimate returns the delay at present. It is 0 on an idle server.
func (l *load) estimate(now time.Duration) time.Duration {
	return max(l.delay, l.processorDelay(now)).Truncate(10 * time.Millisecond)
}

func (l *load) processorDelay(now time.Duration) time.Duration {
	return waitsPerPing * max(now-l.due, 0)
}
