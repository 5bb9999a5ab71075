package demo

import "github.com/HdrHistogram/hdrhistogram-go"

// mergeLatencies adds the latencies that one client measured during one minute of the run. Minutes
// count from 0.
func (b *bencher) mergeLatencies(minute int, hist *hdrhistogram.Histogram) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(b.minutes) <= minute {
		b.minutes = append(b.minutes, hdrhistogram.New(latencyMinUS, latencyMaxUS, latencyDigits))
	}
	b.minutes[minute].Merge(hist)
	b.hist.Merge(hist)
}

// minutesP99 returns the p99 latency of each minute in microseconds, or an empty slice if the run
// has only one minute.
func (b *bencher) minutesP99() []int64 {
	p99 := []int64{}
	for _, h := range b.minutes {
		p99 = append(p99, h.ValueAtQuantile(99))
	}
	if len(p99) < 2 {
		return p99[:0]
	}
	return p99
}
