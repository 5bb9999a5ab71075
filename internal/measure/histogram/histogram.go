// Package histogram counts durations or sizes in buckets that double, in constant memory.
package histogram

import (
	"math"
	"math/bits"
	"sync"
	"time"
)

// Buckets is the number of buckets that have an upper bound.
const Buckets = 22

// Value is a duration or a size.
type Value interface{ time.Duration | int }

// Of is a histogram. The zero value is empty.
type Of[T Value] struct {
	// Counts[i] counts the values up to Bound(i) that no earlier bucket counts. The last
	// element counts all larger values.
	Counts [Buckets + 1]uint64 `json:"counts"`
	Sum    T                   `json:"sum"`
	Max    T                   `json:"max"`
}

// Durations is a histogram of durations.
type Durations = Of[time.Duration]

// Bound returns the upper bound of bucket i: from 16 µs to about 34 s for durations, and from 1 for sizes.
func (*Of[T]) Bound(i int) T {
	if _, isDuration := any(T(0)).(time.Duration); isDuration {
		return T(16*time.Microsecond) << i
	}
	return 1 << i
}

// Record adds a value. A negative value counts as 0.
func (h *Of[T]) Record(v T) {
	v = max(v, 0)
	h.Counts[min(bits.Len64(uint64(max(v-1, 0)/h.Bound(0))), Buckets)]++
	h.Sum += v
	h.Max = max(h.Max, v)
}

// Add adds all values of other.
func (h *Of[T]) Add(other Of[T]) {
	for i, n := range other.Counts {
		h.Counts[i] += n
	}
	h.Sum += other.Sum
	h.Max = max(h.Max, other.Max)
}

// Count returns the number of values.
func (h Of[T]) Count() (n uint64) {
	for _, c := range h.Counts {
		n += c
	}
	return n
}

// Quantile estimates the q-quantile, 0 < q <= 1, by linear interpolation within its bucket. It
// returns 0 if h is empty.
func (h Of[T]) Quantile(q float64) T {
	rank := math.Ceil(q * float64(h.Count()))
	var low T
	for i, n := range h.Counts {
		high := h.Max
		if i < Buckets {
			high = min(high, h.Bound(i))
		}
		if n > 0 && rank <= float64(n) {
			return low + T(float64(high-low)*rank/float64(n))
		}
		rank, low = rank-float64(n), high
	}
	return 0
}

// Shared is a histogram that is safe for concurrent use. The zero value is empty.
type Shared[T Value] struct {
	mu sync.Mutex
	h  Of[T]
}

// Record is [Of.Record].
func (s *Shared[T]) Record(v T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.h.Record(v)
}

// Load returns a copy of the histogram.
func (s *Shared[T]) Load() Of[T] {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.h
}
