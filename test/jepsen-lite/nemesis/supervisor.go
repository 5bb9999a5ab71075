package nemesis

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
)

// Faults of the processes that report the end of a node, and of their reports.

// unsupervised kills a node's supervisor. The node must not notice. Its own end is then
// reported by no process.
func (r *Runner) unsupervised(ctx context.Context, f Fault, node int) {
	defer r.take(node)()
	name := mesh.Node(node)
	r.try(r.World.KillSupervisor(node), "kill the supervisor of %s", name)
	f.For /= 2
	sleep(ctx, f.For)
	r.try(r.World.Kill(node), "kill %s", name)
	r.hold(ctx, f)
	r.try(r.World.Start(node), "start %s", name)
}

// service restarts a node as a service manager does that has little patience: it asks the
// node to end, kills all processes that are left after a time, and starts the node at once.
func (r *Runner) service(ctx context.Context, f Fault, node int) {
	defer r.take(node)()
	name := mesh.Node(node)
	patience, cancel := context.WithTimeout(ctx, time.Duration(f.Pick%uint64(patienceMax)))
	defer cancel()
	if !r.try(r.World.Stop(patience, node), "stop %s as a service", name) {
		r.try(r.World.KillSupervisor(node), "kill the supervisor of %s", name)
		r.try(r.World.Kill(node), "kill %s", name)
	}
	r.try(r.World.Start(node), "start %s", name)
}

const patienceMax = 2 * time.Second

// oldProofs sends proofs of former incarnations until the fault's time is over.
func (r *Runner) oldProofs(ctx context.Context, f Fault) {
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	for end.Err() == nil {
		n, err := r.World.OldProofs()
		if !r.try(err, "send %d old proofs", n) {
			return
		}
		sleep(end, time.Second)
	}
}
