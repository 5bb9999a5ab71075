package httpapi

import "time"

// WithTightLimits calls open, in which new APIs get limits that a test reaches quickly: two pending
// requests and two streams for each back end, less for pages, and short timeouts.
func WithTightLimits(open func()) {
	saved := defaultLimits
	defer func() { defaultLimits = saved }()
	l := &defaultLimits
	l.bodyTime, l.writeTime, l.heartbeat = 500*time.Millisecond, 500*time.Millisecond, 50*time.Millisecond
	l.pending.Token.Count, l.pending.Token.Bytes, l.streams.Token.Count = 2, 64<<10, 2
	l.pending.Page.Count, l.pending.Pages.Count, l.pending.All.Count = 1, 2, 3
	l.unauthenticatedPerSecond = 1
	open()
}
