package meter

import (
	"math"
	"math/bits"
	"time"
)

const (
	// Buckets is the number of a Distribution's buckets that have an upper bound.
	Buckets = 22
	// firstBound is the upper bound of the first bucket. Each further bound is twice the former.
	firstBound = 16 * time.Microsecond
)

// Distribution is a histogram of durations. The zero value is empty.
type Distribution struct {
	// Counts[i] counts the durations up to Bound(i) that no earlier bucket counts. The last
	// element counts all longer durations.
	Counts [Buckets + 1]uint64 `json:"counts"`
	Sum    time.Duration       `json:"sum"`
	Max    time.Duration       `json:"max"`
}

// Bound returns the upper bound of bucket i: from 16 µs to about 34 s.
func Bound(i int) time.Duration { return firstBound << i }

// Record adds a duration.
func (d *Distribution) Record(took time.Duration) {
	took = max(took, 0)
	d.Counts[min(bits.Len64(uint64((took-1)/firstBound)), Buckets)]++
	d.Sum += took
	d.Max = max(d.Max, took)
}

// Add adds all durations of other.
func (d *Distribution) Add(other Distribution) {
	for i, n := range other.Counts {
		d.Counts[i] += n
	}
	d.Sum += other.Sum
	d.Max = max(d.Max, other.Max)
}

// Count returns the number of durations.
func (d Distribution) Count() (n uint64) {
	for _, c := range d.Counts {
		n += c
	}
	return n
}

// Quantile estimates the q-quantile, 0 < q <= 1, by linear interpolation within its bucket. It
// returns 0 if d is empty.
func (d Distribution) Quantile(q float64) time.Duration {
	rank := math.Ceil(q * float64(d.Count()))
	var low time.Duration
	for i, n := range d.Counts {
		high := d.Max
		if i < Buckets {
			high = min(high, Bound(i))
		}
		if n > 0 && rank <= float64(n) {
			return low + time.Duration(float64(high-low)*rank/float64(n))
		}
		rank, low = rank-float64(n), high
	}
	return 0
}
