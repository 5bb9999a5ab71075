package raftlog

import (
	"testing"
	"time"
)

func TestLatencies(t *testing.T) {
	var l Latencies
	if l.quantile(0.99) != 0 {
		t.Error("a quantile of nothing")
	}
	for us := uint64(0); us < 1<<20; us += 37 {
		if b := latencyBucket(us); latencyMax(b) < us || float64(latencyMax(b)) > 1.13*float64(us)+1 || (b > 0 && latencyMax(b-1) >= us) {
			t.Fatalf("%d µs is in bucket %d, up to %d", us, b, latencyMax(b))
		}
	}
	for range 99 {
		l.Add(time.Millisecond)
	}
	l.Add(time.Hour * 1000)
	if q := l.quantile(0.99); q < time.Millisecond || q > 1200*time.Microsecond {
		t.Errorf("p99 %v", q)
	}
	l.Add(100 * time.Microsecond)
	l.Add(1024 * time.Microsecond) // not below that
	d := l.Distribution()
	for bound, want := range map[time.Duration]uint64{128 * time.Microsecond: 1, 512 * time.Microsecond: 1, 1024 * time.Microsecond: 100, 8388608 * time.Microsecond: 101} {
		if d.Below[bound] != want {
			t.Errorf("%d below %v, want %d", d.Below[bound], bound, want)
		}
	}
	if d.Count != 102 || len(d.Below) != 17 || d.Sum != 1000*time.Hour+99*time.Millisecond+1124*time.Microsecond {
		t.Errorf("%+v", d)
	}
}
