package client

import "time"

const (
	// spreadMax bounds the reconnect window that a node may announce.
	spreadMax = time.Minute
	// stormBusy is how long a storm lasts beyond twice its reconnect window.
	stormBusy = 20 * time.Second
	// stormTimeouts is for how many response timeouts after the reconnect window
	// a client waits for the successor before it tries other nodes.
	stormTimeouts = 4
	// stormMin and stormMax bound the wait after a node refused the client as
	// overloaded.
	stormMin = 100 * time.Millisecond
	stormMax = 2 * time.Second
	// busyTries is how often an overloaded successor is tried before another
	// node, at least. It is tried for the length of a storm in any case.
	busyTries = 6
)

// storm holds a session's reconnect window. When an owner with many clients is
// lost they all reconnect, which is called a storm. The owner announces in
// advance the window over which they spread their reconnects.
type storm struct {
	spread  time.Duration // the window that the owner announced; 0: none
	current time.Duration // the window of the latest storm
	endsAt  time.Duration // when that storm ends
}

func stormLength(window time.Duration) time.Duration { return 2*window + stormBusy }

// window returns the reconnect window of the current storm, or the window that
// would apply if the owner were lost now; 0 means none. A storm's window still
// applies after attaching to the successor, which has few clients yet: a client
// that loses the successor competes with the same crowd.
func (s *storm) window(now time.Duration) time.Duration {
	if now < s.endsAt {
		return max(s.spread, s.current)
	}
	return s.spread
}

// begin records that the owner seems lost. That starts a storm if the owner has
// announced a window.
func (s *storm) begin(now time.Duration) {
	if s.spread > 0 {
		s.current = s.window(now)
		s.endsAt = now + stormLength(s.current)
	}
}

// delay returns the wait of a client whose position in the window is slot.
func (s *storm) delay(slot float64) time.Duration {
	return time.Duration(slot * float64(s.spread))
}
