package connlimit

import (
	"testing"
	"time"
)

func TestPlaces(t *testing.T) {
	const ms = time.Millisecond
	p := HandshakeSlots{Max: 2}
	take := func(now time.Duration, want bool) uint64 {
		t.Helper()
		n, ok := p.Acquire(now)
		if ok != want {
			t.Fatalf("at %v a place was given: %v", now, ok)
		}
		return n
	}
	a := take(ms, true)
	b := take(100*ms, true)
	take(200*ms, false)
	p.Release(b)
	p.Release(b) // twice is once
	c := take(300*ms, true)
	take(1000*ms, false)
	d := take(1001*ms, true) // the first was held for too long
	p.Release(a)             // and is given back late
	take(1002*ms, false)
	p.Release(d)
	p.Release(c)
	take(1003*ms, true)
	take(1004*ms, true)
	take(1005*ms, false)
	take(2003*ms, true)
	if p.Peak != 2 || p.busy != 2 || len(p.held) > 3 {
		t.Errorf("%+v", p)
	}
}
