package client

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// shedFrame asks for a pause of 100 ms. A script has no jitter.
func shedFrame(seq uint64) *wire.ServerFrame {
	f := refusalFrame(seq, 5, wire.Code_OVERLOADED, false)
	f.GetResponse().RetryAfterUs = 100_000
	return f
}

func TestShedWritesWaitInOrder(t *testing.T) {
	s := attached(t)
	s.write("a")
	s.write("b")
	s.want(s.frame(1, shedFrame(1)), "")
	s.want(s.frame(1, shedFrame(2)), "")
	s.want(s.write("c"), "")
	s.want(s.write("d"), "")
	s.want(s.pass(100*ms), "send 1 write a seq=3 try=1 prev=0 ack=3")
	s.want(s.frame(1, shedFrame(3)), "")
	s.want(s.pass(199*ms), "")
	s.want(s.pass(ms), "send 1 write a seq=4 try=1 prev=0 ack=4")
	s.want(s.frame(1, replyFrame(4, 5, "")), lines(
		`answer a ok ""`,
		"send 1 write b seq=5 try=1 prev=4 ack=5",
		"send 1 write c seq=6 try=1 prev=5 ack=5"))
}

func TestShedQueriesWaitApartFromWrites(t *testing.T) {
	s := attached(t)
	s.m.cfg.responseTimeout = time.Minute
	s.read("slow")
	s.want(s.frame(1, shedFrame(1)), "")
	s.want(s.read("next"), "")
	s.want(s.write("w"), "send 1 write w seq=2 try=1 prev=0 ack=2")
	s.want(s.pass(100*ms), "send 1 read slow seq=3 try=1 prev=0 ack=2")
	s.want(s.pass(slowStartTime), "send 1 read next seq=4 try=1 prev=0 ack=2")
}

func TestWritesThatExpireInAnOverloadNeedNoCancel(t *testing.T) {
	s := attached(t)
	s.ask("late", false, s.now+150*ms)
	s.frame(1, shedFrame(1))
	s.ask("unsent", false, s.now+50*ms)
	s.write("patient")
	s.want(s.pass(50*ms), "answer unsent overloaded")
	s.want(s.pass(99*ms), "send 1 write patient seq=2 try=1 prev=0 ack=2")
	s.want(s.pass(ms), "answer late overloaded")
	if err := s.call["late"].err; !errors.Is(err, context.DeadlineExceeded) || wire.AsError(err).RetryAfter != 100*ms {
		t.Errorf("the caller gets %#v", err)
	}
}

func TestShedWriteKeepsItsSeqIfALaterWriteNamesIt(t *testing.T) {
	s := attached(t)
	s.write("a")
	s.write("b")
	s.want(s.frame(1, shedFrame(1)), "")
	s.want(s.pass(100*ms), "send 1 write a seq=1 try=1 prev=0 ack=1")
	s.frame(1, shedFrame(1))
	s.want(s.abandon("a"), "answer a overloaded\nsend 1 cancel seq=1 prev=0 ack=1")
}

func TestShedRetryMayStillTakeEffect(t *testing.T) {
	s := attached(t)
	s.write("a")
	s.frame(1, refusalFrame(1, 5, wire.Code_RETRY, false))
	s.want(s.pass(retryMin), "send 1 write a seq=1 try=2 prev=0 ack=1")
	s.want(s.frame(1, shedFrame(1)), "")
	s.want(s.pass(100*ms), "send 1 write a seq=1 try=3 prev=0 ack=1")
	s.frame(1, shedFrame(1))
	s.want(s.abandon("a"), "answer a deadline_exceeded\nsend 1 cancel seq=1 prev=0 ack=1")
}
