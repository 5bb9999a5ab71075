package group

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Profile names a set of timings. The zero value is ProfileLAN.
type Profile string

const (
	// ProfileLocal is for nodes on one machine.
	ProfileLocal Profile = "local"
	// ProfileLAN is for nodes in one data centre.
	ProfileLAN Profile = "lan"
	// ProfileWAN is for nodes in several regions: up to about 150 ms apart.
	ProfileWAN Profile = "wan"
)

// Timings are the timeouts and intervals of a Profile. A zero field in
// Config.Timings takes the profile's value.
type Timings struct {
	// Heartbeat is how long a follower waits for its leader before it starts an
	// election, and Election how long a candidate waits for votes. Raft
	// randomizes each timeout t within [t, 2t). Election is at least Heartbeat.
	// With Config.Probe, Raft gets longer timeouts; see raftTimings.
	Heartbeat, Election time.Duration
	// Lease is how long a leader keeps leading without contact to a majority. It
	// is at most Heartbeat.
	Lease time.Duration
	// Commit is Raft's commit timeout: if no further entry follows, followers
	// learn of a commit after Commit to twice that. Entries that followers wait
	// for (their barriers, messages for subscribers, changes of the voters) are
	// followed by a no-op (proposer.queueNoop), so only requests that wait for a
	// lost leader's uncommitted entries see this delay. Each idle follower costs
	// one small call per Commit.
	Commit time.Duration
	// RPC bounds one raft call, and a connection's set-up.
	RPC time.Duration
	// Call bounds one request to a peer.
	Call time.Duration
	// Forward is the timeout of one forwarded batch. It is long, so that a slow
	// leader does not get the same work twice. A change of leader or a broken
	// connection ends the wait sooner.
	Forward time.Duration
	// Find is the pause between rounds of looking for a cluster.
	Find time.Duration
	// Pilot is how often the autopilot checks the number of voters, and VoterPace
	// the minimum time between its changes: no worker can be fenced while the
	// voters change, or for some seconds after.
	Pilot, VoterPace time.Duration
	// Batches is how many batches a leader has in flight to its log while the
	// next fills. If the disk is the bottleneck, one is best: two split the same
	// load into smaller entries, each with its own syncs. If network latency is
	// the bottleneck, a second batch uses the waiting time.
	Batches int
	// Stall is how long a log append may take before the node stops itself. Raft
	// sends heartbeats independently of the disk, so a leader whose disk hangs
	// would otherwise stay leader and block the cluster.
	Stall time.Duration
	// IsolateAfter is how long a disk write may take before the node cuts its
	// connections to the other servers, until the write ends. They then elect a
	// new leader, so the cluster stalls for at most IsolateAfter plus an
	// election. It is less than Stall.
	IsolateAfter time.Duration
	// Probe is how often a node writes to its stable store, to detect a hanging
	// or failing store before an election needs it. It must stay below ten seconds, because
	// the write also updates the log's mark (P2).
	Probe time.Duration
	// Compact is how often a node checks whether its log has grown enough for a snapshot.
	Compact time.Duration
}

// Timings returns the profile's timings, or BAD_REQUEST for an unknown name.
func (p Profile) Timings() (Timings, error) {
	switch p {
	case ProfileLocal, ProfileLAN, "":
		t := Timings{
			Heartbeat:    500 * time.Millisecond,
			Election:     500 * time.Millisecond,
			Lease:        400 * time.Millisecond,
			Commit:       150 * time.Millisecond,
			RPC:          3 * time.Second,
			Call:         5 * time.Second,
			Forward:      30 * time.Second,
			Find:         200 * time.Millisecond,
			Pilot:        time.Second,
			VoterPace:    10 * time.Second,
			Batches:      1,
			Stall:        10 * time.Second,
			IsolateAfter: 2 * time.Second,
			Probe:        2 * time.Second,
			Compact:      5 * time.Second,
		}
		if p == ProfileLocal {
			t.Find = 50 * time.Millisecond
		}
		return t, nil
	case ProfileWAN:
		return Timings{
			Heartbeat:    1500 * time.Millisecond,
			Election:     1500 * time.Millisecond,
			Lease:        1200 * time.Millisecond,
			Commit:       200 * time.Millisecond, // about one round trip: traffic between regions costs more
			RPC:          10 * time.Second,
			Call:         15 * time.Second,
			Forward:      time.Minute,
			Find:         time.Second,
			Pilot:        3 * time.Second,
			VoterPace:    20 * time.Second,
			Batches:      2,
			Stall:        20 * time.Second,
			IsolateAfter: 4 * time.Second,
			Probe:        5 * time.Second,
			Compact:      5 * time.Second,
		}, nil
	}
	return Timings{}, wire.Errorf(wire.Code_BAD_REQUEST, "unknown profile %q: use local, lan or wan", string(p))
}

// WithDefaults returns t with its zero fields taken from d.
func (t Timings) WithDefaults(d Timings) Timings {
	for _, f := range []struct{ v, d *time.Duration }{
		{&t.Heartbeat, &d.Heartbeat}, {&t.Election, &d.Election}, {&t.Lease, &d.Lease},
		{&t.Commit, &d.Commit}, {&t.RPC, &d.RPC}, {&t.Call, &d.Call},
		{&t.Find, &d.Find}, {&t.Forward, &d.Forward}, {&t.Stall, &d.Stall},
		{&t.IsolateAfter, &d.IsolateAfter}, {&t.Probe, &d.Probe}, {&t.Pilot, &d.Pilot}, {&t.VoterPace, &d.VoterPace},
		{&t.Compact, &d.Compact},
	} {
		if *f.v <= 0 {
			*f.v = *f.d
		}
	}
	if t.Batches <= 0 {
		t.Batches = d.Batches
	}
	return t
}
