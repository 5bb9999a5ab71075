package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/admin"
)

// Faults of elections. Raft keeps a term to one leader only if a vote names a server, is stored whole, and is counted in the
// term for which it was given.

// electionWait is long enough for two elections by Raft's own timeouts.
func (w *world) electionWait() time.Duration {
	if w.profile == "wan" {
		return 25 * time.Second
	}
	return 8 * time.Second
}

// awaitLeader returns the running machine that the status names as the leader, or nil if there is none within electionWait.
func (n *nemesis) awaitLeader() *machine {
	ctx, cancel := context.WithTimeout(context.Background(), n.w.electionWait())
	defer cancel()
	for sleepFor(ctx, 100*time.Millisecond) == nil {
		running := slices.DeleteFunc(slices.Clone(n.w.machines), func(m *machine) bool { return m.running() == nil })
		if len(running) == 0 {
			continue
		}
		a := n.w.adminOf(running...)
		st, _ := a.Status(ctx) // after an error it names no leader
		_ = a.Close()
		if i := slices.IndexFunc(running, func(m *machine) bool { return m.name == st.Leader }); i >= 0 {
			return running[i]
		}
	}
	return nil
}

// moveAddresses restarts all nodes at other addresses, and then at their own. They are back when it returns, because other
// faults and the clients know a machine by its address.
func (n *nemesis) moveAddresses() (end func()) {
	home := n.w.addresses()
	n.restartAfterMissedElection(func(away, winner int) []string {
		moved := append(slices.Clone(home), "127.0.1.99") // one is new
		n.rng.Shuffle(len(moved), func(i, j int) { moved[i], moved[j] = moved[j], moved[i] })
		if n.rng.IntN(4) > 0 {
			i := slices.Index(moved, home[winner])
			moved[away], moved[i] = moved[i], moved[away]
		}
		return moved
	})
	n.restartAfterMissedElection(func(int, int) []string { return home })
	return func() {}
}

func (w *world) addresses() (all []string) {
	for _, m := range w.machines {
		all = append(all, m.ip)
	}
	return all
}

// restartAfterMissedElection crashes the leader, lets the others elect a winner and commit for a moment, and cuts the power
// of all. The machines then start at the addresses that place returns for the indexes of those two, and the winner is last.
// It reports whether there was such an election.
func (n *nemesis) restartAfterMissedElection(place func(away, winner int) []string) bool {
	w := n.w
	away, winner := n.awaitLeader(), (*machine)(nil)
	if away != nil {
		n.crash(away)
		winner = n.awaitLeader()
		time.Sleep(n.drawSeconds(0.5, 3))
	}
	for _, m := range w.machines {
		n.crash(m)
	}
	ips := place(max(slices.Index(w.machines, away), 0), max(slices.Index(w.machines, winner), 0))
	for i, m := range w.machines {
		m.ip = ips[i]
	}
	for _, i := range n.rng.Perm(len(w.machines)) {
		if m := w.machines[i]; m != winner {
			w.note("start %s at %s", m.name, m.ip)
			m.boot()
			time.Sleep(n.drawSeconds(0.01, 0.5))
		}
	}
	if winner != nil {
		time.Sleep(n.drawSeconds(1, 4))
		w.note("start %s at %s", winner.name, winner.ip)
		winner.boot()
	}
	return winner != nil
}

// lateVotes holds a third of Raft's messages between the nodes for up to seconds, each connection by itself, during some
// elections. So heartbeats, votes and entries of different terms overtake each other.
func (n *nemesis) lateVotes() (end func()) {
	setDelay := func(limit time.Duration) {
		for _, a := range n.w.machines {
			for _, b := range n.w.machines {
				n.w.net.shape(a.ip, b.ip, func(l *link) { l.raftDelayMax = limit })
			}
		}
	}
	limit := n.drawSeconds(1, 4)
	n.w.note("messages of Raft are up to %v late", limit)
	setDelay(limit)
	for range 3 {
		n.ask(func(ctx context.Context, a *admin.Client) error { return a.TransferLeader(ctx) })
		time.Sleep(limit)
	}
	return func() { setDelay(0) }
}

// drawRaftDelay returns for how long a write to one of Raft's streams is held.
func (n *network) drawRaftDelay(from, to string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.links[[2]string{from, to}]; l != nil && l.raftDelayMax > 0 && n.rng.IntN(3) == 0 {
		return time.Duration(n.rng.Int64N(int64(l.raftDelayMax)))
	}
	return 0
}

// crashInVote starts an election in which nodes crash after one of their next writes of the stable store. They start again at
// once, while the candidate still repeats its requests.
func (n *nemesis) crashInVote() (end func()) {
	for range 2 {
		m, writes := n.machine(), 1+n.rng.IntN(3)
		n.w.note("%s will crash after %d writes of its stable store", m.name, writes)
		m.disk.doomVote(writes)
	}
	asked := make(chan struct{})
	n.w.spawn(func() {
		defer close(asked)
		n.ask(func(ctx context.Context, a *admin.Client) error { return a.TransferLeader(ctx) })
	})
	for range 50 {
		time.Sleep(20 * time.Millisecond)
		n.w.restartFallen()
	}
	<-asked
	return func() {
		for _, m := range n.w.machines {
			m.disk.doomVote(0)
		}
	}
}

// electionScene lets play strike so many machines under load, and then checks the terms, the logs and what the clients have got.
func electionScene(t *testing.T, machines int, play func(*stage, *nemesis)) {
	prepare := func(w *world) {
		w.machines = w.machines[:machines]
		book := newLogBook(w)
		for _, m := range w.machines {
			m.disk.check = func(log raft.LogStore, entries []*raft.Log) { book.checkAppend(m.name, log, entries) }
		}
	}
	preparedScene(t, firstSeed(t), lightLAN, prepare, func(s *stage) {
		ledgers, secrets := s.load()
		n := newNemesis(s.world, rand.New(rand.NewPCG(s.seed, 5)))
		play(s, n)
		if !s.violated() {
			s.settle(n, s.admin, ledgers, secrets)
		}
		t.Log(s.result(ledgers))
	})
}

func TestRestartsAtRotatedAddressesLoseNothing(t *testing.T) {
	rounds := 50
	if testing.Short() {
		rounds = 3
	}
	electionScene(t, votersCount, func(s *stage, n *nemesis) {
		for round := 0; round < rounds && !s.violated(); round++ {
			isMissed := n.restartAfterMissedElection(func(away, winner int) []string {
				ips, by := s.addresses(), winner-away+votersCount
				return slices.Concat(ips, ips)[by%votersCount:] // the winner's address goes to the node that was away
			})
			if !isMissed {
				s.violation("round %d has had no election", round)
			}
			if err := s.awaitHealthy(s.admin); err != nil {
				s.violation("round %d: %v", round, err)
			}
			time.Sleep(2 * time.Second)
		}
	})
}

// Early elections have no pre-vote, and only the profile lan has them. So the search gives them a test of their own.
func TestOneLeaderThroughFaultsOfElections(t *testing.T) {
	rounds := 10
	if testing.Short() {
		rounds = 2
	}
	names := []string{"moved-addresses", "late-votes", "crash-in-vote", "crash", "voter-moved"}
	drawn := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return !slices.Contains(names, f.name) })
	electionScene(t, votersCount+int(firstSeed(t)%2), func(s *stage, n *nemesis) {
		for round := 0; round < rounds && !s.violated(); round++ {
			n.round(drawn)
		}
	})
}
