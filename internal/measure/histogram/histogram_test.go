package histogram

import (
	"testing"
	"time"
)

func TestQuantiles(t *testing.T) {
	var d Durations
	if d.Quantile(0.5) != 0 {
		t.Error("an empty distribution has a median")
	}
	for ms := range 1000 {
		d.Record(time.Duration(ms+1) * time.Millisecond)
	}
	for q, want := range map[float64]time.Duration{0.5: 500 * time.Millisecond, 0.99: 990 * time.Millisecond, 1: time.Second} {
		if got := d.Quantile(q); (got - want).Abs() > 2*time.Millisecond {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
	for took, bucket := range map[time.Duration]int{-1: 0, 0: 0, d.Bound(0): 0, d.Bound(0) + 1: 1, d.Bound(5): 5, time.Hour: Buckets} {
		var d Durations
		d.Record(took)
		if d.Counts[bucket] != 1 || d.Quantile(1) != max(took, 0) {
			t.Errorf("%v: %+v, want bucket %d", took, d, bucket)
		}
	}
}

func TestSizes(t *testing.T) {
	var s Shared[int]
	for _, size := range []int{0, 1, 2, 3, 4, 5, 256} {
		s.Record(size)
	}
	want := Of[int]{Counts: [Buckets + 1]uint64{2, 1, 2, 1, 8: 1}, Sum: 271, Max: 256}
	if got := s.Load(); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
