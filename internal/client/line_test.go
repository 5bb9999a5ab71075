package client

import (
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// readSteadily gives the machine twenty frames of a stream at an interval, during which it must do nothing.
func readSteadily(s *script, interval time.Duration) {
	for range 20 {
		s.want(s.pass(interval), "")
		s.frame(1, &wire.ServerFrame{Kind: &wire.ServerFrame_StreamOutput{StreamOutput: &wire.StreamOutput{}}})
	}
}

func TestReaderProbesOnceWhenDataStops(t *testing.T) {
	s := listening(t, 0, map[int]bool{1: true})
	readSteadily(s, 5*time.Second)
	readSteadily(s, 200*ms)
	s.want(s.pass(400*ms), "listen 1\nsend 1 pushes<=0 ack=1")
	s.want(s.pass(time.Minute), "")
}

func TestReaderKeepsALineThatAnswersLate(t *testing.T) {
	lives := map[int]bool{1: true}
	s := listening(t, 0, lives)
	readSteadily(s, 200*ms)
	s.want(s.pass(400*ms), "listen 1\nsend 1 pushes<=0 ack=1")
	lives[1] = false
	s.want(s.pass(999*ms), "")
	s.want(s.pass(ms), "dial 2 b:1 attach standby")
	wasOffline := s.m.isOffline()
	lives[1] = true
	s.want(s.pass(time.Minute), "drop 2")
	if !wasOffline || s.m.isOffline() {
		t.Errorf("offline during the silence: %v, and after it: %v", wasOffline, s.m.isOffline())
	}
}

// A node that stalls for a second costs one further connection, even if the client can dial nothing else.
func TestStallBehindABalancerCostsOneConnection(t *testing.T) {
	s := behindBalancer(t)
	isAlive := false
	s.m.cfg.gotPackets = func(int) bool { return isAlive }
	s.write("w")
	did := s.pass(time.Second)
	isAlive = true
	did += s.frame(2, replyFrame(1, 5, "")) + s.pass(time.Minute)
	if strings.Count(did, "retire 2") != 1 || strings.Count(did, "dial") != 1 || s.m.state != stateServing {
		t.Errorf("the client did\n%s", did)
	}
}

// A large frame may take any time. Once it stands still, acknowledged packets alone do not keep the client.
func TestProgressKeepsTheOwner(t *testing.T) {
	for name, progress := range map[string]func(*script){
		"down": func(s *script) { s.m.handlePart(s.now, 1) },
		"up":   func(s *script) { s.frame(1, &wire.ServerFrame{Kind: &wire.ServerFrame_AckWanted{}}) },
	} {
		s := listening(t, 0, map[int]bool{1: true})
		s.write("w")
		for range 100 {
			if did := s.pass(2 * time.Second); strings.Contains(did, "dial") {
				t.Fatalf("%s: the client did\n%s", name, did)
			}
			progress(s)
		}
		if did := s.pass(10 * time.Second); !strings.Contains(did, "dial") {
			t.Errorf("%s: without progress the client did\n%s", name, did)
		}
	}
}

// A line whose queue is full delivers packets, but neither acknowledgements nor the next part of a frame.
func TestFlowKeepsALineWithoutAcknowledgements(t *testing.T) {
	s := listening(t, 0, map[int]bool{})
	s.write("w")
	s.m.handlePart(s.now, 1)
	s.m.checkLine(s.now)
	for range 100 {
		if did := s.pass(watchEvery); strings.Contains(did, "dial") {
			t.Fatalf("the client did\n%s", did)
		}
		s.m.handleFlow(s.now)
	}
	if did := s.pass(3 * time.Second); !strings.Contains(did, "dial") {
		t.Errorf("after the flow the client did\n%s", did)
	}
}
