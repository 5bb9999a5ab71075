package history

import (
	"cmp"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/measure/histogram"
)

// failover is the record of a failover. A later record with the same incarnation replaces it.
type failover struct {
	admin.FailoverReport
	Incarnation uint64 `json:"incarnation"`
}

func (f failover) end() time.Time { return f.At.Add(time.Duration(f.TookUS) * time.Microsecond) }

// failoverTracker finds the changes in the director's list of failovers. The zero value is ready for use.
type failoverTracker struct {
	mu       sync.Mutex
	sessions map[uint64]int // by incarnation: the reassigned sessions at the latest update
	times    histogram.Durations
}

// update returns the failovers of list that have reassigned sessions since the former call. The fence
// of a node without sessions, as after a shutdown, is no failover.
func (t *failoverTracker) update(list []admin.Failover) (changed []failover) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.sessions
	t.sessions = map[uint64]int{}
	for _, f := range list {
		f.Sessions += f.OtherSessions
		t.sessions[f.Incarnation] = f.Sessions
		if f.Sessions == before[f.Incarnation] {
			continue
		}
		took := max(f.AssignedAt.Sub(f.LostAt), 0)
		if before[f.Incarnation] == 0 {
			t.times.Record(took)
		}
		changed = append(changed, failover{Incarnation: f.Incarnation, FailoverReport: admin.FailoverReport{
			Node: f.Node, At: f.LostAt.UTC(), Why: cmp.Or(f.Why, "its incarnation ended"), Sessions: f.Sessions,
			TookUS: took.Microseconds(), ElectionUS: f.ElectionUS,
		}})
	}
	return changed
}

func (t *failoverTracker) durations() histogram.Durations {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.times
}
