package app

import (
	"encoding/binary"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// A task that ends its app's process takes all other tasks of that process with it, and nobody knows which task it was.
// So the loss of an app is excused: it costs no attempt. Only the loss of a task that runs in isolation from the other lost
// tasks counts, and then its earlier losses count too.
//
// Tasks are too slow to isolate them all, as calls are. Their retries are staggered instead, over ever longer times. That
// lets most of them finish between two losses. It also singles out the usual culprit, whose app ends the same time after
// each of its starts.

const (
	// A task is isolated after alikeMax staggered attempts in a row have run for as long as the attempt before, or else
	// after excusedMax losses.
	alikeMax   = 2
	excusedMax = 6
	// staggerFrom is the number of losses from which retries are staggered. One loss is most likely an ordinary crash.
	staggerFrom = 2
	staggerMax  = 10 * time.Minute
	// The report of a loss waits for the app's process to connect again: for returnWithin, or for isolatedReturnWithin if the
	// loss would cost attempts.
	returnWithin         = time.Second
	isolatedReturnWithin = 5 * time.Second
	// Two durations are alike if they differ by less than alikeWithin and 1/alikePart of one.
	alikeWithin = 150 * time.Millisecond
	alikePart   = 50
)

// taskLosses holds the losses of one task, which may be nil.
type taskLosses struct {
	*wire.TaskLosses
	task string // its idempotency key
}

func (l taskLosses) ran() time.Duration { return time.Duration(l.GetRanUs()) * time.Microsecond }

// needIsolation reports whether the task is suspected of having caused its losses.
func (l taskLosses) needIsolation() bool {
	return l.GetAlike() >= alikeMax || l.GetCount() >= excusedMax
}

// add returns the losses after one more attempt was lost, which had run for a time.
func (l taskLosses) add(ran time.Duration) taskLosses {
	next := &wire.TaskLosses{Count: l.GetCount() + 1, Excused: l.GetExcused() + 1, RanUs: uint64(ran.Microseconds())}
	switch {
	case l.needIsolation():
		next.Excused, next.Alike = 0, l.GetAlike()
	case l.GetCount() >= staggerFrom && (ran-l.ran()).Abs() < alikeWithin+ran/alikePart:
		next.Alike = l.GetAlike() + 1
	}
	return taskLosses{next, l.task}
}

// addBrokenLink returns the losses after an attempt was lost whose app has lived on. That attempt is excused, and is no
// reason for suspicion.
func (l taskLosses) addBrokenLink() taskLosses {
	return taskLosses{&wire.TaskLosses{Count: l.GetCount(), Excused: l.GetExcused() + 1, RanUs: l.GetRanUs(), Alike: l.GetAlike()}, l.task}
}

// patience returns how long the next loss may take to turn out as a broken link.
func (l taskLosses) patience() time.Duration {
	if l.needIsolation() {
		return isolatedReturnWithin
	}
	return returnWithin
}

// stagger returns how long the next attempt waits after the last loss, and after its app has connected. It is 0 if the
// task's own backoff applies.
func (l taskLosses) stagger() time.Duration {
	if l.GetCount() < staggerFrom || l.GetExcused() == 0 {
		return 0
	}
	span := min(max(time.Second, l.ran()/8)<<min(l.GetCount(), excusedMax-1), staggerMax)
	return 1 + time.Duration(xxhash.Sum64(binary.BigEndian.AppendUint32([]byte(l.task), l.GetCount()))%uint64(span))
}
