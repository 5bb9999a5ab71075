package harness

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/baton-cluster/baton/admin"
)

// Durations are recorded from 1 µs to ten minutes, with three significant digits.
const histogramMinUS, histogramMaxUS, histogramDigits = 1, 600_000_000, 3

// Histogram collects durations. The zero value is empty, and it is safe for concurrent use.
type Histogram struct {
	mu  sync.Mutex
	hdr *hdrhistogram.Histogram
}

// HistogramOf returns the histogram of durations in microseconds.
func HistogramOf(micros []int64) *Histogram {
	h := new(Histogram)
	for _, us := range micros {
		h.Record(time.Duration(us) * time.Microsecond)
	}
	return h
}

// lock returns the values. The caller must unlock h.mu.
func (h *Histogram) lock() *hdrhistogram.Histogram {
	h.mu.Lock()
	if h.hdr == nil {
		h.hdr = hdrhistogram.New(histogramMinUS, histogramMaxUS, histogramDigits)
	}
	return h.hdr
}

// Record adds one duration.
func (h *Histogram) Record(d time.Duration) {
	values := h.lock()
	defer h.mu.Unlock()
	_ = values.RecordValue(min(histogramMaxUS, max(0, d.Microseconds())))
}

// Count returns the number of durations.
func (h *Histogram) Count() int {
	values := h.lock()
	defer h.mu.Unlock()
	return int(values.TotalCount())
}

// Percentile returns the duration in microseconds that the given percentage does not exceed, or 0 if there is none.
func (h *Histogram) Percentile(percent float64) int64 {
	values := h.lock()
	defer h.mu.Unlock()
	return values.ValueAtQuantile(percent)
}

// Quantiles returns the median, the p99 and the maximum in microseconds.
func (h *Histogram) Quantiles() admin.Quantiles {
	return admin.Quantiles{P50: h.Percentile(50), P99: h.Percentile(99), Max: h.Percentile(100)}
}

// Figures returns the median and the p99, with names that begin with prefix.
func (h *Histogram) Figures(prefix string) Figures {
	return Figures{{prefix + "p50_us", float64(h.Percentile(50))}, {prefix + "p99_us", float64(h.Percentile(99))}}
}

func (h *Histogram) merge(other *Histogram) {
	values := h.lock()
	defer h.mu.Unlock()
	more := other.lock()
	defer other.mu.Unlock()
	values.Merge(more)
}

// corrected adds what a closed loop omits: while one request hung, its client would have sent others, one in each
// interval, and they would have waited too.
func (h *Histogram) corrected(intervalUS int64) *Histogram {
	values := h.lock()
	defer h.mu.Unlock()
	out := &Histogram{hdr: hdrhistogram.New(histogramMinUS, histogramMaxUS, histogramDigits)}
	for _, bar := range values.Distribution() {
		if bar.Count == 0 {
			continue
		}
		_ = out.hdr.RecordValues(bar.To, bar.Count)
		for us := bar.To - intervalUS; intervalUS > 0 && us >= intervalUS; us -= intervalUS {
			_ = out.hdr.RecordValues(us, bar.Count)
		}
	}
	return out
}
