package httpapi

import "time"

// WithTightLimits calls open, in which new APIs get limits that a test reaches quickly: two pending
// requests and two streams for each back end, less for pages, and short timeouts.
func WithTightLimits(open func()) {
	saved := defaultLimits
	defer func() { defaultLimits = saved }()
	l := &defaultLimits
	l.bodyTime, l.writeTime, l.heartbeat = 500*time.Millisecond, 500*time.Millisecond, 50*time.Millisecond
	l.pending.backend, l.streams.backend = usage{2, 64 << 10}, usage{count: 2}
	l.pending.page.count, l.pending.pages.count, l.pending.all.count = 1, 2, 3
	l.strangersPerSecond = 1
	open()
}
