package migrate

import "time"

const (
	// ReconnectMin is how long an idle client may need to reconnect after its session's
	// owner crashed: 5 s to notice the silence, and as long again to find and reach the
	// new owner on a slow machine or network.
	ReconnectMin = 15 * time.Second
	// A node's clients spread their reconnects over time if there are many (see
	// wire.Attached): at least reconnectsPerSecond arrive at each other node, over at
	// most reconnectSpreadMax.
	reconnectsPerSecond = 60
	reconnectSpreadMax  = time.Minute
)

// ReconnectTime returns how long the clients of a lost owner may need to reconnect to the eligible
// workers, in a cell with a number of sessions that are awake. It is between 15 s and 135 s.
func ReconnectTime(sessions int, workers []Candidate) time.Duration {
	eligible := 0
	for i := range workers {
		if workers[i].Eligible {
			eligible++
		}
	}
	spread := time.Duration(sessions) * time.Second / time.Duration(reconnectsPerSecond*max(1, eligible))
	return ReconnectMin + 2*min(spread, reconnectSpreadMax)
}
