package contact

import (
	"math/bits"
	"slices"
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
	// A replica is late in a round if it lacks what a majority had applied lateRounds earlier. It is FarBehind if it
	// lacks what they had applied farRounds earlier.
	lateRounds, farRounds = 2, 16
	// lateCountMax is in how many of the last 16 rounds a replica may be late without a verdict.
	lateCountMax = 5
	// promptRounds is how far a prompt majority is behind the leader at most. It allows for Raft's commit timeout, and for
	// the age of a ping.
	promptRounds = 3
)

// lateness has a bit for each of the last 16 rounds, which is set if a replica was late. The lowest is the newest.
type lateness uint16

func (l *lateness) record(isLate bool) {
	*l <<= 1
	if isLate {
		*l |= 1
	}
}

// isOver reports whether the replica was on time in the last eight rounds.
func (l lateness) isOver() bool { return uint8(l) == 0 }

// progress has an applied index for each of the last rounds, by its age in rounds.
type progress [farRounds + 1]uint64

func (p *progress) record(index uint64) {
	copy(p[1:], p[:])
	p[0] = index
}

// replica is what a leader knows about another server's replica.
type replica struct {
	applied uint64 // as of the server's last ping
	age     int    // of that ping, in rounds
	late    lateness
	lag     Lag
}

// lagTable lets a leader find the replicas that lag, whether their disks, processors or links are the cause. It compares
// each with the majority of the voters, and only while that majority follows the leader promptly. So if all servers are
// slow alike, none lags. The zero value is an empty table.
type lagTable struct {
	replicas         map[string]replica // by id
	leader, majority progress
	majorityLate     lateness
}

// receivePing records how far the sender has applied the log, and returns the verdict on it.
func (t *lagTable) receivePing(p Ping) Lag {
	if t.replicas == nil {
		t.replicas = map[string]replica{}
	}
	r := t.replicas[p.From]
	r.applied, r.age = p.Applied, 0
	t.replicas[p.From] = r
	return r.lag
}

// beginRound judges all replicas. f holds the leader's own facts.
func (t *lagTable) beginRound(f Facts) {
	t.leader.record(f.Applied)
	t.majority.record(t.appliedByMajority(f))
	t.majorityLate.record(t.majority[0] < t.leader[promptRounds])
	for id, r := range t.replicas {
		if r.age++; r.age > PatienceRounds { // a silent server is a matter for the other rules
			delete(t.replicas, id)
			continue
		}
		r.late.record(r.applied < t.majority[lateRounds])
		r.lag = t.judge(r)
		t.replicas[id] = r
	}
}

// judge returns the next verdict on r. A verdict stands until the replica has kept up for a while, so that it does not
// change with each pause of the load.
func (t *lagTable) judge(r replica) Lag {
	switch {
	case r.late.isOver():
		return 0
	case bits.OnesCount16(uint16(r.late)) <= lateCountMax || !t.majorityLate.isOver():
		return r.lag
	case r.applied < t.majority[farRounds]:
		return FarBehind
	}
	return max(r.lag, Behind)
}

// appliedByMajority returns the highest index that a majority of the voters is known to have applied.
func (t *lagTable) appliedByMajority(f Facts) uint64 {
	if len(f.Voters) == 0 {
		return 0
	}
	applied := make([]uint64, len(f.Voters))
	for i, id := range f.Voters {
		applied[i] = t.replicas[id].applied
		if id == f.Leader {
			applied[i] = f.Applied
		}
	}
	slices.Sort(applied)
	return applied[(len(applied)-1)/2]
}
