package demo

import (
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// TestMinutesAreKeptApart: what one minute was like is not hidden by the others.
func TestMinutesAreKeptApart(t *testing.T) {
	b := newBencher(BenchOptions{})
	for minute, us := range []int64{1000, 0, 3000} {
		h := hdrhistogram.New(latencyMinUS, latencyMaxUS, latencyDigits)
		if us > 0 {
			_ = h.RecordValue(us)
		}
		b.mergeLatencies(minute, h)
		if p := b.minutesP99(); minute == 0 && len(p) != 0 {
			t.Errorf("one minute has nothing to be compared with: %v", p)
		}
	}
	p := b.minutesP99()
	if len(p) != 3 || p[0] < 999 || p[0] > 1001 || p[1] != 0 || p[2] < 2990 || p[2] > 3010 {
		t.Errorf("%v", p)
	}
	if b.buildResult(time.Minute).Ops != 2 {
		t.Errorf("%d in all", b.buildResult(time.Minute).Ops)
	}
}
