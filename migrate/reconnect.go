package migrate

import "time"

const (
	// ReconnectMin is the least time that an idle client is given to reconnect after its session's owner has crashed.
	// It allows 5 s for the client to notice the silence, and the rest for finding and reaching the new owner on a slow
	// machine or network.
	ReconnectMin = 15 * time.Second
	// If a node with many clients is lost, the clients spread their reconnects over time (see wire.Attached).
	// reconnectsPerSecond is the lowest rate at which they then arrive at each remaining node, and reconnectSpreadMax
	// is the longest time over which they spread.
	reconnectsPerSecond = 60
	reconnectSpreadMax  = time.Minute
)

// ReconnectTime returns how long the clients of a lost owner may need to reconnect, between 15 s and 135 s. The time
// grows with sessions, the number of the cell's sessions that are not asleep, and shrinks with the number of eligible
// workers, among which the clients are divided.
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
