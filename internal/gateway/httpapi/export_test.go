package httpapi

import "time"

// WithTightLimits calls open, in which new APIs get limits that a test reaches quickly: two pending
// requests and two streams for each credential, and short timeouts.
func WithTightLimits(open func()) {
	saved := defaultLimits
	defer func() { defaultLimits = saved }()
	l := &defaultLimits
	l.bodyTime, l.writeTime, l.heartbeat = 500*time.Millisecond, 500*time.Millisecond, 50*time.Millisecond
	l.pending.backend, l.streams.backend = usage{2, 64 << 10}, usage{count: 2}
	open()
}
