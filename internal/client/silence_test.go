package client

import (
	"testing"
	"time"
)

// betweenStandbys is a script whose standby stream to c is planned in a second. packets is the count of the owner's packets.
func betweenStandbys(t *testing.T, packets *uint64) *script {
	t.Helper()
	s := standingBy(t)
	s.m.cfg.packetsReceived = func(int) uint64 { return *packets }
	s.want(s.frame(1, successorFrame("c", 0)), "drop 2")
	return s
}

func TestFewNewSuccessorsGetTheirStreamsSoon(t *testing.T) {
	s := standingBy(t)
	f := foretoldFrame("b", 6, "c", 0)
	f.GetAttached().StandBySoon = true
	s.frame(2, f)
	s.want(s.pass(standbySoon), "dial 3 c:1 attach standby")
}

func TestSilentOwnerBringsTheStandbyForward(t *testing.T) {
	s := betweenStandbys(t, new(uint64))
	s.write("w1")
	s.want(s.pass(ackDelay-ms), "")
	s.write("w2")
	s.want(s.pass(ms), "dial 3 c:1 attach standby")
	s.want(s.undialled(3), "attempt c:1 unavailable\ndrop 3")
	s.write("w3")
	s.want(s.pass(2*ackDelay), "") // only once
}

func TestOwnerThatDiesAfterItsAcknowledgementIsProbed(t *testing.T) {
	var packets uint64
	s := betweenStandbys(t, &packets)
	s.write("w1")
	packets++
	s.want(s.pass(2*ackDelay), "send 1 pushes<=0 ack=1")
	s.want(s.pass(ackDelay), "dial 3 c:1 attach standby")
}

func TestBusyOwnerGetsNoEarlyStandby(t *testing.T) {
	var packets uint64
	s := betweenStandbys(t, &packets)
	s.write("w1")
	for range 10 {
		packets++
		s.want(s.pass(ackDelay), "")
	}
}

func TestEarlyStandbyWaitsForItsSlotToConnect(t *testing.T) {
	s := betweenStandbys(t, new(uint64))
	s.m.cfg.slot = 0.5
	s.m.cfg.hedgeDelay = func(string) time.Duration { return hedgeMin }
	s.frame(1, successorFrame("c", 400*ms))
	s.write("w1")
	s.want(s.pass(ackDelay+199*ms), "")
	s.want(s.pass(ms), "dial 3 c:1 attach standby")
}
