package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
)

const (
	// openingFor is how long each fault of the opening lasts at least. A failover takes less.
	openingFor = 3 * time.Second
	// aimLimit bounds the wait for a healthy cluster before a fault of the opening.
	aimLimit = time.Minute
	aimEvery = 100 * time.Millisecond
)

// DefaultPlan is a Plan that begins with the opening: the leader is isolated, then an owner that does
// not lead, then a node's links work one way, then nobody can dial a node, and then the leader loses packets. Each fault
// hits a healthy cluster, and a node that owns sessions. A plan that is too short for the opening has it all the same.
func DefaultPlan(seed uint64, length, warm time.Duration, nodes int, kinds []Kind) []Fault {
	rng := rand.New(rand.NewPCG(seed, 2))
	opening := []Fault{
		{Kind: Isolate, Target: Leader},
		{Kind: Isolate, Target: Owner},
		{Kind: oneOf(rng, OneWayIn, OneWayOut), Target: oneOf(rng, Leader, Owner)},
		oneOf(
			rng,
			Fault{Kind: NoDialIn, Target: Leader, Ports: mesh.MgmtPort | mesh.UserPort},
			Fault{Kind: NoDialIn, Target: Owner, Ports: mesh.MgmtPort},
		),
		{Kind: LossyNode, Target: Leader},
	}
	for i := range opening {
		f := &opening[i]
		f.Opening = true
		f.At = warm
		f.For = openingFor
		f.Pick = rng.Uint64()
		warm += openingFor
	}
	return append(opening, Plan(seed, length, warm, nodes, kinds)...)
}

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// open carries out a fault of the opening. It fails if the fault has found no target within aimLimit.
func (r *Runner) open(ctx context.Context, f Fault) error {
	limit, cancel := context.WithTimeout(ctx, aimLimit)
	defer cancel()
	node, err := r.aim(limit, f)
	for err != nil && sleep(limit, aimEvery) {
		node, err = r.aim(limit, f)
	}
	if err != nil {
		return fmt.Errorf("found no %s for the fault %s within %v: %w", f.Target, f.Kind, aimLimit, err)
	}
	r.schedule.count(1)
	defer r.schedule.count(-1)
	r.logf("the next fault hits the %s, %s", f.Target, mesh.Node(node))
	r.inflict(ctx, f, node)
	r.schedule.postpone(-r.schedule.until(f.At + f.For))
	return nil
}

// aim returns the target of a fault of the opening, which has been given sessions.
func (r *Runner) aim(ctx context.Context, f Fault) (int, error) {
	if err := r.World.Whole(ctx); err != nil {
		return 0, err
	}
	leader, err := r.World.Leader(ctx)
	if err != nil {
		return 0, err
	}
	node := leader
	if n := r.World.Nodes(); f.Target == Owner && n > 1 {
		node = (leader + 1 + int(f.Pick%uint64(n-1))) % n
	}
	r.moveSessionsTo(ctx, node)
	for session := range r.World.Sessions() {
		if owner, err := r.World.Owner(ctx, session); err == nil && owner == node {
			return node, r.checkLeader(ctx, leader)
		}
	}
	return 0, fmt.Errorf("%s owns no session", mesh.Node(node))
}

// checkLeader fails unless a node still leads.
func (r *Runner) checkLeader(ctx context.Context, node int) error {
	leader, err := r.World.Leader(ctx)
	if err == nil && leader != node {
		return errors.New("the leader has changed")
	}
	return err
}
