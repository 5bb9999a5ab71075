package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/net/probe"
)

// Raft's timeouts must outlast a stall of the leader's process, so they are slow to notice a lost machine. A voter
// that misses the leader's heartbeats therefore probes its machine, and the election starts at once if a majority finds
// the leader lost. Without a majority nothing happens: such an election has no pre-vote, so a voter that is itself cut
// off would depose a healthy leader. A wrong finding costs one election, which is safe at any time.
//
// With probes, no common failure waits for Raft's timeouts, so they are longer, and a stalled leader keeps its office. A
// leader whose machine responds counts as lost just before they would run out.

// raftTimings returns the timings with the timeouts that Raft gets.
func (g *Group) raftTimings() Timings {
	t := g.cfg.Timings
	if g.cfg.Probe != nil {
		t.Heartbeat *= 2
		t.Election *= 2
		t.Lease = t.Heartbeat
	}
	return t
}

// methodLeaderLost asks a voter whether it finds the leader with the given id lost. Release 0.2 does not serve it.
var methodLeaderLost = peer.Method[string, bool]{Name: "leader-lost", ServedBy: peer.NodeOfOwnCell}

// lossPollEvery is how often a voter that finds the leader lost asks the other voters.
const lossPollEvery = 10 * time.Millisecond

// leaderWatch starts an election when the leader's machine is silent, its port refuses connections, or its process hangs.
type leaderWatch struct {
	g    *Group
	loss atomic.Pointer[leaderLoss] // the latest, or nil
}

// leaderLoss records that this voter finds the leader lost.
type leaderLoss struct {
	leader  string
	finding probe.Finding
	contact time.Time // Raft's last contact before the probe
	at      time.Duration
}

// run probes the leader once in each gap between its messages, until ctx ends.
func (w *leaderWatch) run(ctx context.Context) {
	var probed time.Time
	betweenHeartbeats := w.g.raftTimings().Heartbeat/5 + lossPollEvery // Raft sends one after a tenth to a fifth of its timeout
	for ctx.Err() == nil {
		gap := max(w.g.cfg.ProbeAfter(), betweenHeartbeats)
		contact := w.g.raft.LastContact()
		if left := gap - time.Since(contact); left > 0 {
			gap = left + time.Millisecond
		} else if !contact.Equal(probed) {
			probed = contact
			w.probeLeader(ctx, contact)
		}
		_ = env.Sleep(ctx, w.g.cfg.Clock, gap)
	}
}

// probeLeader probes the leader, and replaces it if a majority finds it lost before Raft's own timeout.
func (w *leaderWatch) probeLeader(ctx context.Context, contact time.Time) {
	g := w.g
	leader, addr := g.Leader()
	if leader == "" || !g.NeedsElection(leader) {
		return
	}
	finding := g.cfg.Probe(ctx, addr)
	if finding == probe.Responds && !w.outlastsStall(ctx, contact) {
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

// outlastsStall waits for the leader's next message after a contact, and reports whether none comes within nine tenths of
// Raft's timeout. The voters need the rest to agree on a candidate.
func (w *leaderWatch) outlastsStall(ctx context.Context, contact time.Time) bool {
	for limit := w.g.raftTimings().Heartbeat * 9 / 10; time.Since(contact) < limit; {
		if env.Sleep(ctx, w.g.cfg.Clock, lossPollEvery) != nil || !w.g.raft.LastContact().Equal(contact) {
			return false
		}
	}
	return true
}

func describeLoss(finding probe.Finding) string {
	if finding == probe.Responds {
		return "the leader's process hangs, or has given up its office"
	}
	return "a majority finds the leader's machine silent or its port closed"
}

// findsLost reports whether this voter has found a leader lost, and no leader has been heard since.
func (w *leaderWatch) findsLost(leader string) bool {
	loss := w.loss.Load()
	return loss != nil && loss.leader == leader && w.g.raft.LastContact().Equal(loss.contact) && w.g.NeedsElection(leader)
}

func (w *leaderWatch) serveLeaderLost(_ context.Context, leader string) (bool, error) {
	return w.findsLost(leader), nil
}

// majorityFindsLost asks the other voters, and reports whether those that find the leader lost are a majority with this voter.
func (w *leaderWatch) majorityFindsLost(ctx context.Context, leader string) bool {
	g := w.g
	ctx, cancel := context.WithTimeout(ctx, g.cfg.Timings.Heartbeat/electionStepDivisor)
	defer cancel()
	voters := g.latestVoters()
	responses := make(chan bool, len(voters))
	asked := 0
	for _, id := range voters {
		ask := func() {
			lost, err := CallServer(ctx, g, id, methodLeaderLost, leader)
			responses <- err == nil && lost
		}
		if id != g.cfg.ID && id != leader && g.GoUnlessClosing(ask) {
			asked++
		}
	}
	agreed := 1
	for ; asked > 0 && agreed <= len(voters)/2; asked-- {
		if <-responses {
			agreed++
		}
	}
	return agreed > len(voters)/2
}

// FoundSilent reports whether this node has just found the machine of its leader id silent. A new leader then needs
// no second probe of its predecessor.
func (g *Group) FoundSilent(id string) bool {
	loss := g.watch.loss.Load()
	return loss != nil && loss.leader == id && loss.finding == probe.Silent && g.cfg.Clock.Now()-loss.at < g.cfg.Timings.Heartbeat
}
