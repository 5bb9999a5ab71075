package contact

import (
	"math/bits"
	"time"
)

// Lag is the leader's verdict on a server's replica. The zero value means that the replica keeps up.
type Lag uint8

const (
	// Behind means that the replica has been late for seconds. Its node is not ready, and gets no new sessions.
	Behind Lag = iota + 1
	// FarBehind means that a request which needs the replica would wait longer than a failover takes. Its node also gives
	// up the sessions that it has.
	FarBehind
)

const (
	// A replica is late at a ping if it lacks what the leader had applied latePings pings earlier. That allows for Raft's
	// commit timeout. It is FarBehind if it lacks what the leader had applied farPings pings earlier.
	latePings, farPings = 2, 16
	// lateCountMax is at how many of the last 16 pings a replica may be late without a verdict.
	lateCountMax = 5
)

// replica is what a leader knows about another server's replica.
type replica struct {
	// due has the leader's applied index at each of the server's last pings, and late has a bit for each at which the
	// replica was late. Both begin with the newest.
	due  [farPings + 1]uint64
	late uint16
	age  int // of the last ping, in rounds
	lag  Lag
	// applied is the highest index in the pings. A lower one is late, or comes from a process that a copy has replaced.
	applied uint64
}

func (r replica) isPrompt() bool     { return r.late == 0 }
func (r replica) isSeldomLate() bool { return bits.OnesCount16(r.late) <= lateCountMax }
func (r replica) hasRecovered() bool { return uint8(r.late) == 0 }

// lagTable lets a leader find the replicas that lag, whether their disks, processors or links are the cause. A verdict
// needs a majority of prompt voters, so if all servers are slow alike, none lags.
type lagTable struct {
	round    time.Duration
	facts    Facts
	replicas map[string]replica // by id; nil unless this server leads
	// stuckRounds is for how long this server has committed nothing, although it has entries or a write that waits.
	stuckRounds int
}

// beginRound forgets the servers that have fallen silent, which are a matter for the other rules.
func (t *lagTable) beginRound(f Facts, leads bool) {
	t.stuckRounds++
	if isWaiting := f.LastIndex > f.Commit || f.DiskBusy; !isWaiting || f.Commit != t.facts.Commit {
		t.stuckRounds = 0
	}
	t.facts = f
	if !leads {
		t.replicas = nil
	} else if t.replicas == nil {
		t.replicas = map[string]replica{}
	}
	for id, r := range t.replicas {
		r.age++
		t.replicas[id] = r
		if r.age > PatienceRounds {
			delete(t.replicas, id)
		}
	}
}

// receivePing returns the verdict on the sender's replica, given this server's applied index. A verdict stands until the
// replica has kept up for eight pings, so that it does not change with each pause of the load.
func (t *lagTable) receivePing(p Ping, applied uint64) Lag {
	if t.replicas == nil {
		return 0
	}
	r := t.replicas[p.From]
	if p.IsNew {
		r = replica{}
	}
	r.age = 0
	r.applied = max(r.applied, p.Applied)
	if t.stuckRounds >= recentRounds { // no majority works, so a replica that lacks the last commit is no worse than the rest
		t.replicas[p.From] = r
		return r.lag
	}
	copy(r.due[1:], r.due[:])
	r.due[0] = applied
	r.late <<= 1
	syncPings := int(4 * t.facts.SyncTime / t.round) // an entry, and then its commit, each wait for a sync and take one
	if r.applied < r.due[min(latePings+syncPings, farPings)] {
		r.late |= 1
	}
	switch {
	case r.hasRecovered() || !t.formsMajority(replica.isSeldomLate):
		r.lag = 0
	case r.isSeldomLate() || !t.formsMajority(replica.isPrompt):
	case r.applied < r.due[farPings]:
		r.lag = FarBehind
	default:
		r.lag = max(r.lag, Behind)
	}
	t.replicas[p.From] = r
	return r.lag
}

// formsMajority reports whether the leader and the voters whose replicas match are a majority of the voters.
func (t *lagTable) formsMajority(match func(replica) bool) bool {
	count := 0
	for _, id := range t.facts.Voters {
		if r, pings := t.replicas[id]; id == t.facts.Leader || pings && match(r) {
			count++
		}
	}
	return count > len(t.facts.Voters)/2
}
