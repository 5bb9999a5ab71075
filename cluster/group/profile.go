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

// Timings are the timeouts and intervals of a Profile.
type Timings struct {
	// Heartbeat is how long a follower waits for its leader before it starts an
	// election, and Election how long a candidate waits for votes. Raft
	// randomizes each timeout t within [t, 2t). Election is at least Heartbeat.
	// With Config.Probe, Raft gets longer timeouts; see raftTimings.
	Heartbeat, Election time.Duration
	// Lease is how long a leader keeps leading without contact to a majority. It
	// is at most Heartbeat.
	Lease time.Duration
	// Commit is Raft's commit timeout: if no further entry follows, followers learn of a commit after Commit to twice
	// Commit. Few requests see this delay, because the leader appends a no-op after each entry that a follower is known
	// to wait for (proposer.queueNoop). A lower value costs traffic: the leader sends each idle follower one small
	// request per Commit.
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
	// Pilot is how often the leader checks whether a server must be promoted or demoted (see autopilot). VoterPace is
	// the minimum time between two automatic demotions. It leaves time for failovers, because no worker can be fenced
	// while the voters change.
	Pilot, VoterPace time.Duration
	// Batches is how many batches a leader has in flight to its log while the
	// next fills. If the disk is the bottleneck, one is best: two split the same
	// load into smaller entries, each with its own syncs. If network latency is
	// the bottleneck, a second batch uses the waiting time.
	Batches int
	// Stall is how long a disk write may take before the node stops itself, if the disks of a majority work meanwhile.
	Stall time.Duration
	// IsolateAfter is how long such a write may take before the node cuts its connections to the other servers, until the
	// write ends. They then elect a new leader, so the cluster stalls for at most IsolateAfter plus an election. It is less
	// than Stall.
	IsolateAfter time.Duration
	// Probe is how often a node writes to Raft's stable store, to detect a hanging or failing store before an election
	// needs it. The write also records how far the log has reached, so that the next start can detect lost entries.
	// Probe must stay below ten seconds, because Baton promises to detect the loss of entries older than that (P2).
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
