package group

import (
	"math/bits"
	"sync/atomic"
)

// histogram counts values in buckets that double: bucket i holds [2^(i-1), 2^i).
// It allocates nothing and locks nothing.
type histogram struct {
	counts [40]atomic.Uint64
}

func (h *histogram) add(v uint64) {
	h.counts[min(bits.Len64(v), len(h.counts)-1)].Add(1)
}

// Bucket is one bucket of a histogram. It counts the values that were at most
// Max, and above the previous bucket's Max.
type Bucket struct {
	Max   uint64 `json:"max"`
	Count uint64 `json:"count"`
}

// buckets returns the buckets up to the last non-empty bucket.
func (h *histogram) buckets() []Bucket {
	var out []Bucket
	last := 0
	for i := range h.counts {
		n := h.counts[i].Load()
		out = append(out, Bucket{Max: 1<<i - 1, Count: n})
		if n > 0 {
			last = i + 1
		}
	}
	return out[:last]
}
