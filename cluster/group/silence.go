package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/rpcnet/probe"
)

// Raft's timeouts must outlast a stall of the leader's process, so they are slow to notice a lost machine. A voter that
// misses the leader's heartbeats therefore probes the leader: it dials the leader's management port. The voter
// considers the leader lost if the machine does not respond, or if the port refuses the connection. As soon as a
// majority of the voters considers the leader lost, one of them starts an election. The majority is required because
// such an election has no pre-vote, so a single voter with a broken link would depose a healthy leader. A wrong
// conclusion costs one election, which is safe at any time.
//
// With probes, no common failure has to wait for Raft's timeouts. If the leader's machine responds but its process sends
// nothing, a voter considers the leader lost after stallLimit, in which only the time counts that the voter has run itself.
// Raft's own timeouts count a pause of the whole host as the silence of others, so they are long, and are the last resort.

// raftTimings returns the timings with which Raft is configured. Without Config.Probe they are Config.Timings. With
// Config.Probe, the heartbeat and election timeouts and the lease are four times Timings.Heartbeat. Raft's heartbeats are then
// rare, and its requests with the commit index take their place.
func (g *Group) raftTimings() Timings {
	t := g.cfg.Timings
	if g.cfg.Probe != nil {
		t.Commit = min(t.Commit, t.Heartbeat/5)
		t.Heartbeat *= 4
		t.Election *= 4
		t.Lease = t.Heartbeat
	}
	return t
}

// lastContact returns when this server last heard from a leader, or the zero time. Unlike Raft's LastContact, it includes
// the heartbeats that have arrived while Raft's main loop was busy.
func (g *Group) lastContact() time.Time {
	contact := g.raft.LastContact()
	if heartbeat := g.trans.LastHeartbeat(); heartbeat.At.After(contact) {
		return heartbeat.At
	}
	return contact
}

// stallLimit returns for how long a leader whose machine responds may be silent.
func (g *Group) stallLimit() time.Duration { return g.cfg.Timings.Heartbeat * 9 / 5 }

// methodLeaderLost asks a voter whether it, too, has probed the leader with the given id and considers that leader
// lost.
var methodLeaderLost = peer.Method[string, bool]{Name: "leader-lost", ServedBy: peer.NodeOfOwnCell}

// noLeader takes the place of a lost leader's id in a group that has just started.
const noLeader = ""

// lossPollEvery is how often a voter that considers the leader lost asks the other voters whether they agree. It is
// also how often a voter checks whether a stalled leader has sent a message again.
const lossPollEvery = 10 * time.Millisecond

// leaderWatch detects a lost leader sooner than Raft's timeout does. When the leader's heartbeats stop, it dials the
// leader's machine. If the machine does not respond, the port refuses connections or the process hangs, and a majority
// of the voters agrees, leaderWatch starts an election.
type leaderWatch struct {
	g *Group
	// loss is this voter's most recent conclusion that a leader is lost, or nil if there has been none.
	loss atomic.Pointer[leaderLoss]
}

// leaderLoss records that this voter has probed a leader, and has concluded that the leader is lost.
type leaderLoss struct {
	leader  string
	finding probe.Finding
	// contact is Group.lastContact before the probe. Once that is another time, a leader has been heard again, and this
	// record is obsolete.
	contact time.Time
	at      time.Duration
}

// run watches the time since the leader's last message, until ctx ends. Whenever that time exceeds both
// Config.ProbeAfter and the interval between heartbeats, run probes the leader, but only once until the next message
// arrives.
func (w *leaderWatch) run(ctx context.Context) {
	var probed time.Time
	betweenHeartbeats := 2*w.g.raftTimings().Commit + lossPollEvery // see Timings.Commit
	for paused := env.Paused(w.g.cfg.Awake); ctx.Err() == nil; {
		gap := max(w.g.cfg.ProbeAfter(), betweenHeartbeats)
		contact := w.g.lastContact()
		if left := gap - time.Since(contact); left > 0 {
			gap = left + time.Millisecond
		} else if !contact.Equal(probed) {
			probed = contact
			w.probeLeader(ctx, contact, paused)
		}
		paused = env.Paused(w.g.cfg.Awake)
		_ = env.Sleep(ctx, w.g.cfg.Clock, gap)
	}
}

// electFirstLeader spares a group that has just started the wait for Raft's timeouts. It starts an early election once a
// majority of the voters has never heard a leader, and returns when this node has heard one, or has stood itself.
func (w *leaderWatch) electFirstLeader(ctx context.Context) {
	g := w.g
	for env.Sleep(ctx, g.cfg.Clock, g.cfg.Timings.Heartbeat) == nil && w.findsLost(noLeader) {
		if g.NeedsElection(noLeader) && w.majorityFindsLost(ctx, noLeader) {
			g.replaceLeader(noLeader, "a majority has started, and has heard no leader", func(string) bool {
				return w.findsLost(noLeader) && g.NeedsElection(noLeader)
			})
			return
		}
	}
}

// probeLeader dials the machine of a leader that has sent nothing since the time in contact. If the leader seems lost,
// probeLeader asks the other voters repeatedly, and starts an election once a majority agrees. It gives up when a
// leader is heard again, or when Raft's own timeout has expired. paused is the env.Paused of about that time.
func (w *leaderWatch) probeLeader(ctx context.Context, contact time.Time, paused time.Duration) {
	g := w.g
	leader, addr := g.Leader()
	if leader == "" || !g.NeedsElection(leader) {
		return
	}
	finding := g.cfg.Probe(ctx, addr)
	if finding == probe.Responds && !w.outlastsStall(ctx, contact, paused) {
		return
	}
	w.loss.Store(&leaderLoss{leader: leader, finding: finding, contact: contact, at: g.cfg.Clock.Now()})
	for w.findsLost(leader) {
		if w.majorityFindsLost(ctx, leader) {
			g.replaceLeader(leader, describeLoss(finding), w.findsLost)
			return
		}
		if known, _ := g.Leader(); known != leader || env.Sleep(ctx, g.cfg.Clock, lossPollEvery) != nil {
			return
		}
	}
}

// outlastsStall reports whether the leader stays silent for too long to be merely stalled. It returns false as soon as another
// message arrives, and true once this process has run for stallLimit without one. The arguments are those of probeLeader.
func (w *leaderWatch) outlastsStall(ctx context.Context, contact time.Time, paused time.Duration) bool {
	for time.Since(contact)-(env.Paused(w.g.cfg.Awake)-paused) < w.g.stallLimit() {
		if env.Sleep(ctx, w.g.cfg.Clock, lossPollEvery) != nil || !w.g.lastContact().Equal(contact) {
			return false
		}
	}
	return true
}

func describeLoss(finding probe.Finding) string {
	if finding == probe.Responds {
		return "the leader's process hangs, or has given up its leadership"
	}
	return "a majority finds the leader's machine silent or its port closed"
}

// findsLost reports whether this voter currently considers the leader with the given id lost: its latest probe of that
// leader has led to this conclusion, no leader has been heard since, and this node is still a follower. For
// noLeader, it reports whether this node has neither heard nor been a leader since its start.
func (w *leaderWatch) findsLost(leader string) bool {
	if leader == noLeader {
		return w.g.lastContact().IsZero() && w.g.raft.State() != raft.Leader // a leader that steps down sets that time
	}
	loss := w.loss.Load()
	return loss != nil && loss.leader == leader && w.g.lastContact().Equal(loss.contact) && w.g.NeedsElection(leader)
}

func (w *leaderWatch) serveLeaderLost(_ context.Context, leader string) (bool, error) {
	return w.findsLost(leader), nil
}

// majorityFindsLost asks the other voters whether they consider the given leader lost. It reports whether the voters
// that agree, together with this voter, are a majority.
func (w *leaderWatch) majorityFindsLost(ctx context.Context, leader string) bool {
	g := w.g
	ctx, cancel := context.WithTimeout(ctx, g.cfg.Timings.Heartbeat/electionStepDivisor)
	defer cancel()
	return majorityAgrees(ctx, g, methodLeaderLost, leader, leader, true)
}

// majorityAgrees puts a question to the other voters, except the one with the id skip. It reports whether those that answer
// true are a majority of all voters. This server counts among them if agrees is set.
func majorityAgrees[Req any](ctx context.Context, g *Group, method peer.Method[Req, bool], req Req, skip string, agrees bool) bool {
	voters := g.latestVoters()
	responses := make(chan bool, len(voters))
	asked, agreed := 0, 0
	for _, id := range voters {
		ask := func() {
			yes, err := CallServer(ctx, g, id, method, req)
			responses <- err == nil && yes
		}
		if id != g.cfg.ID && id != skip && g.GoUnlessClosing(ask) {
			asked++
		}
	}
	if agrees {
		agreed++
	}
	for ; asked > 0 && agreed <= len(voters)/2; asked-- {
		if <-responses {
			agreed++
		}
	}
	return agreed > len(voters)/2
}

// FoundSilent reports whether this node, as a follower, probed the leader with the given id within the last
// Timings.Heartbeat and got no response from its machine. If this node has been elected since, its director can suspect
// the former leader's worker without waiting for a second probe.
func (g *Group) FoundSilent(id string) bool {
	loss := g.watch.loss.Load()
	return loss != nil && loss.leader == id && loss.finding == probe.Silent && g.cfg.Clock.Now()-loss.at < g.cfg.Timings.Heartbeat
}
