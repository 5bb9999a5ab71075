package nemesis

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// Faults of a node's disk and of clocks.

// setFaults changes a node's faults and leaves those that fn does. A node that
// does not run has none when it starts.
func (r *Runner) setFaults(ctx context.Context, node int, fn func(*control.Faults)) error {
	r.mu.Lock()
	fn(&r.faults[node])
	r.faults[node].Version++
	f := r.faults[node]
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), controlLimit)
	defer cancel()
	return r.World.SetFaults(ctx, node, f)
}

const (
	controlLimit = 2 * time.Second
	// settleLimit is how long a node may take to end, or to be well again: it waits
	// for a hanging disk twice as long as for one write.
	settleLimit = time.Minute
	// rejoinLimit is how long the next fault of this kind waits for a node that lost
	// its data to have a vote again.
	rejoinLimit = 2 * time.Minute
)

// disk lets a node's disk fail for a while, or its memory run out. Then the node goes
// on, or has ended and is started again.
func (r *Runner) disk(ctx context.Context, f Fault, node int) {
	defer r.take(node)()
	name := mesh.Node(node)
	err := r.setFaults(ctx, node, func(c *control.Faults) {
		c.Full, c.SyncFails, c.Stalled, c.NoMemory = f.Kind == DiskFull, f.Kind == SyncFail, f.Kind == DiskStall, f.Kind == NoMemory
	})
	if r.try(err, "%s %s for %v", f.Kind, name, rounded(f.For)) {
		r.hold(ctx, f)
	}
	_ = r.setFaults(
		ctx,
		node,
		func(c *control.Faults) { c.Full, c.SyncFails, c.Stalled, c.NoMemory = false, false, false, false },
	) // it may have ended
	settle, cancel := context.WithTimeout(context.WithoutCancel(ctx), settleLimit)
	defer cancel()
	r.try(r.World.Settle(settle, node), "%s %s is over", f.Kind, name)
}

// stallLeader isolates the leader and stalls its disk, for longer than an election takes. Raft's
// main loop waits for the disk, so the node remains a leader beside its successor, and clients
// still reach it. (A paused leader steps down as soon as it resumes.)
func (r *Runner) stallLeader(ctx context.Context, f Fault) {
	select {
	case r.sleeper <- struct{}{}:
		defer func() { <-r.sleeper }()
	default:
		r.logf("no %s: the successor needs a majority", f.Kind)
		return
	}
	node := r.resolve(ctx, Fault{Target: Leader, Pick: f.Pick})
	f.For = max(f.For, lateMin)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if sleep(ctx, stallHead) {
			r.network(ctx, f, node, r.around(node, true, true, false))
		}
	})
	r.disk(ctx, Fault{Kind: DiskStall, For: stallHead + f.For}, node)
}

// stallHead is how long the stall precedes the isolation. A leader appends only after its previous
// entry is committed, so a leader that is isolated first never waits for its disk.
const stallHead = 200 * time.Millisecond

// forget has a node lose its data: at once, or because they are damaged, which it
// must notice before it serves anything. It comes back with none.
func (r *Runner) forget(ctx context.Context, f Fault, node int) {
	select {
	case r.memory <- struct{}{}:
		defer func() { <-r.memory }()
	default:
		r.logf("no %s: another node is without its data still", f.Kind)
		return
	}
	if err := r.World.Whole(ctx); err != nil {
		r.logf("no %s: %v", f.Kind, err)
		return
	}
	sure := r.damage(ctx, f, node)
	for end := r.Now() + int64(rejoinLimit); r.World.Whole(ctx) != nil && r.Now() < end; {
		if !sleep(ctx, time.Second) {
			return
		}
	}
	if r.try(r.World.Whole(ctx), "%s has its vote again", mesh.Node(node)) && sure {
		r.World.CheckReplaced(node)
	}
}

// damage kills the node, damages its files and starts it. It reports whether the node must notice the damage.
func (r *Runner) damage(ctx context.Context, f Fault, node int) (sure bool) {
	w, down := r.World, []int{node}
	if f.Kind == LoseFile { // the node after the victim lacks the last writes, and starts before those that have them
		down = nil
		for i := range w.Nodes() {
			defer r.take(i)() // always in this order, to avoid a deadlock
			down = append(down, (node+i)%w.Nodes())
		}
		r.try(w.Kill(down[1]), "kill %s", mesh.Node(down[1]))
		sleep(ctx, f.For/2)
	} else {
		defer r.take(node)()
	}
	for at, i := range down {
		if at != 1 {
			r.try(w.Kill(i), "kill %s", mesh.Node(i))
		}
	}
	if f.Kind == Wipe {
		r.try(w.Wipe(node), "wipe %s", mesh.Node(node))
	} else {
		what, noticeable, err := w.Damage(node, f.Kind, f.Pick)
		sure = r.try(err, "%s %s: %s", f.Kind, mesh.Node(node), what) && noticeable
	}
	for at, i := range down {
		if at == 2 {
			sleep(ctx, electionTime)
		}
		r.try(w.Start(i), "start %s", mesh.Node(i))
	}
	return sure
}

// electionTime is long enough for two nodes to start and elect a leader.
const electionTime = 4 * time.Second

// clocks puts all nodes' clocks out of step, in rate or date. Only one date is ahead, because log time follows a majority
// that steps ahead, and any two are within a day (P11).
func (r *Runner) clocks(ctx context.Context, f Fault, rng *rand.Rand) {
	set := func(rate float64, wall time.Duration) func(*control.Faults) {
		return func(c *control.Faults) {
			if f.Kind == Skew {
				c.Rate = rate
			} else {
				c.Wall = wall
			}
		}
	}
	ahead := rng.IntN(r.World.Nodes())
	for i := range r.World.Nodes() {
		rate := control.RateMin + rng.Float64()*(control.RateMax-control.RateMin)
		wall := -time.Duration(rng.Int64N(int64(day / 2)))
		if i == ahead {
			wall = -wall
		}
		r.try(
			r.setFaults(ctx, i, set(rate, wall)),
			"%s %s: rate %.3f, wall clock off by %v",
			f.Kind,
			mesh.Node(i),
			rate,
			wall.Round(time.Second),
		)
	}
	sleep(ctx, f.For)
	for i := range r.World.Nodes() {
		r.try(r.setFaults(ctx, i, set(0, 0)), "%s %s is over", f.Kind, mesh.Node(i))
	}
}

const day = 24 * time.Hour

// asleep stops a node's process, and its timers' clock with it.
func (r *Runner) asleep(ctx context.Context, f Fault, node int) {
	defer r.take(node)()
	name := mesh.Node(node)
	if !r.try(r.setFaults(ctx, node, func(c *control.Faults) { c.Asleep = true }), "%s falls asleep", name) {
		_ = r.setFaults(ctx, node, func(c *control.Faults) { c.Asleep = false })
		return
	}
	if r.try(r.World.Pause(node), "pause %s", name) {
		r.hold(ctx, f)
		r.try(r.World.Resume(node), "resume %s", name)
	}
	r.try(r.setFaults(ctx, node, func(c *control.Faults) { c.Asleep = false }), "%s is awake", name)
}
