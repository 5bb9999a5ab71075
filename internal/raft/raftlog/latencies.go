package raftlog

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// Latencies is a histogram of durations. Each power of two of microseconds has
// eight buckets, so a quantile is accurate to an eighth.
type Latencies struct {
	counts [36 * 8]atomic.Uint64
	sum    atomic.Int64 // total of all durations, in nanoseconds
}

// Distribution is a snapshot of Latencies.
type Distribution struct {
	Count uint64        `json:"count"`
	Sum   time.Duration `json:"sum"`
	// Below has the number of durations that were shorter than each bound: 128 µs,
	// 256 µs and so on up to 8.4 s.
	Below map[time.Duration]uint64 `json:"below"`
}

func latencyBucket(us uint64) int {
	if us < 8 {
		return int(us)
	}
	exp := bits.Len64(us) - 4 // so that us>>exp is in [8, 16)
	return (exp+1)*8 + int(us>>exp) - 8
}

// latencyMax returns the largest value of a bucket, in microseconds.
func latencyMax(bucket int) uint64 {
	if bucket < 8 {
		return uint64(bucket)
	}
	exp := bucket/8 - 1
	return uint64(bucket%8+9)<<exp - 1
}

// Add counts one duration.
func (l *Latencies) Add(d time.Duration) {
	l.sum.Add(int64(d))
	l.counts[min(latencyBucket(uint64(max(d.Microseconds(), 0))), len(l.counts)-1)].Add(1)
}

// total returns the number of durations added.
func (l *Latencies) total() (n uint64) {
	for i := range l.counts {
		n += l.counts[i].Load()
	}
	return n
}

// Distribution returns a snapshot of the histogram.
func (l *Latencies) Distribution() Distribution {
	d := Distribution{Sum: time.Duration(l.sum.Load()), Below: map[time.Duration]uint64{}}
	next := uint64(128)
	for i := range l.counts {
		if latencyMax(i) >= next && next < 16<<20 {
			d.Below[time.Duration(next)*time.Microsecond] = d.Count
			next *= 2
		}
		d.Count += l.counts[i].Load()
	}
	return d
}

// quantile returns an upper bound of the q-quantile (0 < q ≤ 1), 0 if nothing
// was added.
func (l *Latencies) quantile(q float64) time.Duration {
	total := l.total()
	if total == 0 {
		return 0
	}
	want := uint64(q*float64(total) + 0.5)
	var seen uint64
	for i := range l.counts {
		seen += l.counts[i].Load()
		if seen >= max(want, 1) {
			return time.Duration(latencyMax(i)) * time.Microsecond
		}
	}
	return time.Duration(latencyMax(len(l.counts)-1)) * time.Microsecond
}
