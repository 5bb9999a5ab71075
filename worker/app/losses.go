package app

import (
	"encoding/binary"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
)

// This file finds the task that crashes its app. A loss is an attempt of a task that ended because the app was lost.
//
// A task that crashes the app's process takes all other tasks of that process with it, and the node cannot tell which
// task was at fault. So a loss is normally excused: it does not count against the task's limit of attempts. A task that
// is under suspicion is isolated: the app runs it while no other task with losses runs. If the app is lost then, that
// loss counts, and so do all earlier losses of the task.
//
// Tasks are too slow to isolate every task with losses, as suspects.go does for calls. Instead their retries are
// staggered: each task waits for a different delay, from a range that grows with each loss. So most innocent tasks
// finish between two crashes. Staggering also exposes the usual culprit, whose app crashes at the same interval after
// each start of that task.

const (
	// A task is suspected of crashing its app, and is isolated from other suspects, in two cases: after alikeMax lost
	// attempts in a row have each run for about as long as the attempt before, or after excusedMax lost attempts in
	// all.
	alikeMax   = 2
	excusedMax = 6
	// staggerFrom is the number of lost attempts from which a task's retries get a pseudo-random delay, of at most
	// staggerMax, so that the tasks of a crashed app do not restart together. A single loss is most likely an ordinary
	// crash.
	staggerFrom = 2
	staggerMax  = 10 * time.Minute
	// When the connection to an app ends during a task, the node waits for the same process to connect again, which
	// would show that only the network had failed. The node waits for returnWithin, or for isolatedReturnWithin if the
	// task is suspected of crashing apps, because that loss would use up the task's attempts.
	returnWithin         = time.Second
	isolatedReturnWithin = 5 * time.Second
	// Two lost attempts of a task count as having run equally long if their durations differ by less than alikeWithin
	// plus 1/alikePart of the later duration. For an attempt of 10 s, that is 350 ms.
	alikeWithin = 150 * time.Millisecond
	alikePart   = 50
)

// taskLosses is the history of the attempts of one task that ended because their app was lost. The embedded record is
// nil if there was no such attempt.
type taskLosses struct {
	*wire.TaskLosses
	task string // the task's idempotency key, from which stagger derives its delay
}

func (l taskLosses) ran() time.Duration { return time.Duration(l.GetRanUs()) * time.Microsecond }

// needIsolation reports whether the task is suspected of crashing its apps, so that its next attempt must not run
// beside other tasks that have lost an app.
func (l taskLosses) needIsolation() bool {
	return l.GetAlike() >= alikeMax || l.GetCount() >= excusedMax
}

// add returns the history with one more lost attempt, which had run for the duration ran. The new loss does not count
// against the task's limit of attempts, unless the task was running in isolation. In that case the new loss and all
// earlier losses count.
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

// addBrokenLink returns the history after an attempt that ended although the app's process lived on, for example
// because only the connection broke. Such an attempt neither counts against the task's limit of attempts, nor raises
// the suspicion that the task crashes apps.
func (l taskLosses) addBrokenLink() taskLosses {
	return taskLosses{&wire.TaskLosses{Count: l.GetCount(), Excused: l.GetExcused() + 1, RanUs: l.GetRanUs(), Alike: l.GetAlike()}, l.task}
}

// patience returns how long the node waits for a disconnected app's process to connect again, before it records that
// the app has crashed during the task's attempt.
func (l taskLosses) patience() time.Duration {
	if l.needIsolation() {
		return isolatedReturnWithin
	}
	return returnWithin
}

// stagger returns the delay before the next attempt of a task whose app has crashed repeatedly. The delay differs from
// task to task, so that the tasks do not restart together, and its range doubles with further losses. It applies both
// after the last loss and after the app has connected. The result is 0 if the task's ordinary backoff applies instead.
func (l taskLosses) stagger() time.Duration {
	if l.GetCount() < staggerFrom || l.GetExcused() == 0 {
		return 0
	}
	span := min(max(time.Second, l.ran()/8)<<min(l.GetCount(), excusedMax-1), staggerMax)
	return 1 + time.Duration(xxhash.Sum64(binary.BigEndian.AppendUint32([]byte(l.task), l.GetCount()))%uint64(span))
}
