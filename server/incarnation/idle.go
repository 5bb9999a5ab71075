package incarnation

import "time"

// IdleAfter is how long a worker must have served no session before it renews its lease less often.
const IdleAfter = 30 * time.Second

// idleness tells whether a worker has been unused for IdleAfter.
//
// A short lease shortens the failover of a lost machine, but its renewals cause most of the work of an idle cluster.
// Nobody waits for the failover of an idle worker, so that worker requests promises of lease.Patience instead.
type idleness struct {
	lastUse time.Duration
}

// update records whether the worker was used since the last call, and reports whether it is idle.
func (i *idleness) update(now time.Duration, used bool) (idle bool) {
	if used {
		i.lastUse = now
	}
	return now-i.lastUse >= IdleAfter
}
