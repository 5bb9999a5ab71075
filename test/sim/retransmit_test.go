package sim

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

// A stream repeats lost packets roughly as Linux does. If a later packet arrives, the first repeat follows after a round
// trip. Otherwise it waits for a timeout, which doubles while nothing gets through. All later bytes wait meanwhile. The
// model has no congestion window, and loses no acknowledgements.
const (
	packetBytes          = 1448
	retransmitTimeoutMin = 200 * time.Millisecond
	backoffsMax          = 9
)

// drawLost returns how many of some packets a link loses.
func (n *network) drawLost(from, to string, packets int) (lost int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.links[[2]string{from, to}]; l != nil && l.loss > 0 {
		for range packets {
			if n.rng.Float64() < l.loss {
				lost++
			}
		}
	}
	return lost
}

// enqueue puts a segment on its way to s, over a link with the given delay. s.mu is held.
func (s *stream) enqueue(seg segment, delay time.Duration) {
	packets := 1 + len(seg.data)/packetBytes
	seg.lost = s.n.drawLost(s.remote, s.host, packets)
	seg.at = time.Now().Add(delay)
	if seg.lost > 0 {
		seg.at = seg.at.Add(retransmitTimeoutMin + 2*delay)
	}
	s.way = append(s.way, seg)
	s.held += len(seg.data)
	afterFunc(time.Until(seg.at), s.arrive)

	first, soon := &s.way[0], time.Now().Add(3*delay)
	if seg.lost < packets && first.lost > 0 && first.backoffs == 0 && soon.Before(first.at) {
		first.at = soon
		afterFunc(time.Until(soon), s.arrive)
	}
}

// retransmit repeats the lost packets of a segment that is due, and reports whether it is complete. s.mu is held.
func (s *stream) retransmit(seg *segment) bool {
	if seg.lost == 0 {
		return true
	}
	lost := s.n.drawLost(s.remote, s.host, seg.lost)
	if lost == 0 {
		return true
	}
	seg.backoffs = min(seg.backoffs+1, backoffsMax)
	if lost < seg.lost {
		seg.backoffs = 0
	}
	seg.lost = lost
	seg.at = time.Now().Add(retransmitTimeoutMin << seg.backoffs)
	afterFunc(time.Until(seg.at), s.arrive)
	return false
}

func TestStreamRepeatsLostPackets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const from, to = "127.0.1.1", "127.0.1.2"
		n := newNetwork(1)
		l, err := n.host(to).Listen(to + ":1")
		rig.Must(t, err)
		sender, err := n.host(from).Dial(t.Context(), to+":1")
		rig.Must(t, err)
		receiver, err := l.Accept()
		rig.Must(t, err)
		for _, c := range []struct {
			lossLasts, want time.Duration
			next            string // is written after the loss
		}{
			{0, 0, "b"},
			{0, 200 * time.Millisecond, ""},
			{time.Second, 1400 * time.Millisecond, "b"},
		} {
			began := time.Now()
			n.shape(from, to, func(l *link) { l.loss = 1 })
			_, err = io.WriteString(sender, "a")
			rig.Must(t, err)
			time.Sleep(c.lossLasts)
			n.heal()
			_, err = io.WriteString(sender, c.next)
			rig.Must(t, err)
			got := make([]byte, 1+len(c.next))
			_, err = io.ReadFull(receiver, got)
			rig.Must(t, err)
			if took := time.Since(began).Round(10 * time.Millisecond); took != c.want || string(got) != "a"+c.next {
				t.Errorf("%+v: %q arrived after %v", c, got, took)
			}
		}
	})
}
