package nemesis

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// Faults of elections.

const (
	// commitTime is how long a new leader may commit before the next step.
	commitTime = 500 * time.Millisecond
	// holdMax is how late a message may be. Raft waits three seconds for a response.
	holdMax = 2500 * time.Millisecond
)

// readdress restarts all nodes at other addresses, and then at their own, by which the other faults know them.
func (r *Runner) readdress(ctx context.Context, rng *rand.Rand) {
	for i := range r.turns { // always in this order, to avoid a deadlock
		defer r.take(i)()
	}
	if ctx.Err() != nil {
		return
	}
	r.restartAfterMissedElection(ctx, func(away, winner int) []int {
		places := rng.Perm(len(r.turns) + 1)
		i := slices.Index(places, winner)
		places[away], places[i] = places[i], places[away]
		return places
	})
	r.restartAfterMissedElection(ctx, func(int, int) (home []int) {
		for i := range r.turns {
			home = append(home, i)
		}
		return home
	})
	r.awaitRecovery(ctx)
}

// awaitRecovery gives the nodes time to answer the requests that earlier crashes have left. A node refuses a request that was
// pending through crash after crash, because its handler may be the cause.
func (r *Runner) awaitRecovery(ctx context.Context) {
	whole, cancel := context.WithTimeout(ctx, 2*electionTime)
	defer cancel()
	for r.World.Whole(whole) != nil && sleep(whole, 100*time.Millisecond) {
	}
	sleep(ctx, time.Second)
}

// restartAfterMissedElection kills the leader, lets the others elect a winner and commit, and kills them too. The nodes then
// start where place puts them, and the winner is last. Without an election, place gets any two nodes.
func (r *Runner) restartAfterMissedElection(ctx context.Context, place func(away, winner int) []int) {
	r.awaitRecovery(ctx)
	away, hasLeader := r.awaitLeader(ctx, -1)
	r.try(r.World.Kill(away), "kill %s", mesh.Node(away))
	winner, hasWinner := r.awaitLeader(ctx, away)
	if hasLeader && hasWinner {
		r.logf("%s has missed the election of %s", mesh.Node(away), mesh.Node(winner))
	}
	for i := range r.turns {
		if i != away {
			r.try(r.World.Kill(i), "kill %s", mesh.Node(i))
		}
	}
	places := place(away, winner)
	start := func(i int) {
		r.World.Place(i, places[i])
		r.try(r.World.Start(i), "start %s at address %d", mesh.Node(i), places[i]+1)
	}
	for i := range r.turns {
		if node := (away + i) % len(r.turns); node != winner {
			start(node)
		}
	}
	sleep(ctx, electionTime/2)
	start(winner)
}

// awaitLeader waits until a node other than former has led for commitTime. If none does in time, it returns any other node.
func (r *Runner) awaitLeader(ctx context.Context, former int) (leader int, found bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*electionTime)
	defer cancel()
	for ; ctx.Err() == nil; sleep(ctx, 100*time.Millisecond) {
		if leader, err := r.World.Leader(ctx); err == nil && leader != former {
			sleep(ctx, commitTime)
			return leader, true
		}
	}
	return (former + 1) % len(r.turns), false
}

// lateVotes holds the streams of a node, each by itself, and moves the leadership meanwhile.
func (r *Runner) lateVotes(ctx context.Context, f Fault, node int) {
	hops := r.around(node, true, true, false)
	for i := range hops {
		hops[i].policy = mesh.Policy{StreamHold: holdMax}
	}
	f.For = max(f.For, holdMax)
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	var moves sync.WaitGroup
	defer moves.Wait()
	moves.Go(func() {
		for sleep(end, commitTime) {
			r.try(r.World.MoveLeader(end), "move leadership")
		}
	})
	r.network(ctx, f, node, hops)
}

// crashInVote starts an election in which a node ends after one of its next writes of the stable store.
func (r *Runner) crashInVote(ctx context.Context, node int, rng *rand.Rand) {
	defer r.take(node)()
	name, writes := mesh.Node(node), 1+rng.IntN(3)
	err := r.setFaults(ctx, node, func(c *control.Faults) { c.CrashAfterWrites = writes })
	if r.try(err, "%s will crash after %d writes of its stable store", name, writes) {
		r.try(r.World.MoveLeader(ctx), "move leadership")
		sleep(ctx, commitTime)
	}
	_ = r.setFaults(ctx, node, func(c *control.Faults) { c.CrashAfterWrites = 0 }) // it fails if the node has ended
	settle, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleLimit)
	defer cancel()
	r.try(r.World.Settle(settle, node), "%s %s is over", CrashVote, name)
}
