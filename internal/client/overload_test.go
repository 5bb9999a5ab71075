package client

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func shedFrame(seq uint64) *wire.ServerFrame {
	f := refusalFrame(seq, 5, wire.Code_OVERLOADED, false)
	f.GetResponse().RetryAfterUs = 200_000
	return f
}

func TestShedWriteNeedsNoCancelAndPausesLaterWrites(t *testing.T) {
	s := attached(t)
	s.want(s.write("a"), "send 1 write a seq=1 try=1 prev=0 ack=1")
	s.want(s.frame(1, shedFrame(1)), "answer a overloaded")
	s.want(s.write("b"), "answer b overloaded")
	if a, b := wire.AsError(s.call["a"].err), wire.AsError(s.call["b"].err); a.RetryAfter != 200*ms || b.RetryAfter != 100*ms {
		t.Errorf("the callers are asked to wait for %v and %v", a.RetryAfter, b.RetryAfter)
	}
	s.want(s.read("c"), "send 1 read c seq=2 try=1 prev=0 ack=2")
	s.want(s.frame(1, shedFrame(2)), "answer c overloaded")
	s.pass(100 * ms)
	s.want(s.write("d"), "send 1 write d seq=3 try=1 prev=0 ack=3")
}

func TestShedWriteIsCancelledIfALaterWriteNamesIt(t *testing.T) {
	s := attached(t)
	s.write("a")
	s.write("b")
	s.want(s.frame(1, shedFrame(1)), "answer a overloaded\nsend 1 cancel seq=1 prev=0 ack=1")
}

func TestShedRetryIsNotReported(t *testing.T) {
	s := attached(t)
	s.write("a")
	s.frame(1, refusalFrame(1, 5, wire.Code_RETRY, false))
	s.want(s.pass(retryMin), "send 1 write a seq=1 try=2 prev=0 ack=1")
	s.want(s.frame(1, shedFrame(1)), "")
	s.want(s.pass(199*ms), "")
	s.want(s.pass(ms), "send 1 write a seq=1 try=3 prev=0 ack=1")
}
