package history

import (
	"cmp"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/measure/histogram"
)

// failover is a leader's record of the sessions that it has reassigned. A later record with the same incarnation replaces it.
type failover struct {
	admin.FailoverReport
	Incarnation uint64 `json:"incarnation"`
}

// incarnationKey has a node's name, because incarnations are unique only within a cell.
type incarnationKey struct {
	node        string
	incarnation uint64
}

func (f failover) key() incarnationKey { return incarnationKey{f.Node, f.Incarnation} }

func (f failover) end() time.Time { return f.At.Add(time.Duration(f.TookUS) * time.Microsecond) }

// failoverTracker finds the changes in the director's list of failovers. The zero value is ready for use.
type failoverTracker struct {
	mu       sync.Mutex
	sessions map[uint64]int // by incarnation: the reassigned sessions at the latest update
	times    histogram.Durations
}

// update returns the failovers of list that have reassigned sessions since the former call.
func (t *failoverTracker) update(list []admin.Failover) (changed []failover) {
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.sessions
	t.sessions = map[uint64]int{}
	for _, f := range list {
		inUse := f.Sessions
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
			InUse: inUse, TookUS: took.Microseconds(), ElectionUS: f.ElectionUS,
		}})
	}
	return changed
}

func (t *failoverTracker) durations() histogram.Durations {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.times
}
