package nemesis

import (
	"context"
	"math/rand/v2"

	"github.com/baton-cluster/baton/lab/mesh"
)

// Faults that block connections by who dials, as a firewall does.

// drawPorts completes a fault that closes ports.
func drawPorts(f *Fault) {
	rng := rand.New(rand.NewPCG(f.Pick, 3))
	f.Ports = oneOf(rng, mesh.MgmtPort, mesh.UserPort, mesh.MgmtPort|mesh.UserPort)
	f.NewOnly = oneOf(rng, false, true)
}

// closePorts carries out NoDialIn, NoDialOut or NoDialLink.
func (r *Runner) closePorts(ctx context.Context, f Fault, node int, rng *rand.Rand) {
	peer := r.resolve(ctx, Fault{Target: Leader, Pick: f.Pick})
	if n := r.World.Nodes(); peer == node && n > 1 {
		peer = (node + 1 + rng.IntN(n-1)) % n
	}
	hops, who := r.dialHops(f, node, peer, rng)
	connections := "all connections"
	if f.NewOnly {
		connections = "new connections"
	}
	undo := r.force(hops)
	r.logf("%s: %s %s to the %s port, for %v", f.Kind, connections, who, f.Ports, rounded(f.For))
	if f.NewOnly { // a new leader needs new connections
		r.try(r.World.MoveLeader(ctx), "move leadership")
	}
	r.hold(ctx, f)
	undo()
	r.logf("%s %s is over", f.Kind, mesh.Node(node))
}

// dialHops returns the links that a fault closes, and describes them. Only NoDialLink uses peer.
func (r *Runner) dialHops(f Fault, node, peer int, rng *rand.Rand) (hops []hop, who string) {
	name := mesh.Node(node)
	switch f.Kind {
	case NoDialIn:
		hops = r.around(node, true, false, true)
		who = "from anybody to " + name
	case NoDialOut:
		hops = r.around(node, false, true, false)
		who = "from " + name + " to anybody"
	default:
		h := oneOf(rng, hop{from: name, to: mesh.Node(peer)}, hop{from: mesh.Node(peer), to: name})
		hops = []hop{h}
		who = "from " + h.from + " to " + h.to
	}
	policy := mesh.Policy{Closed: f.Ports}
	if f.NewOnly {
		policy = mesh.Policy{ClosedToNew: f.Ports}
	}
	for i := range hops {
		hops[i].policy = policy
	}
	return hops, who
}
