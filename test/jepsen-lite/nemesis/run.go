package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
)

// World is what faults act on. Node numbers start at 0. Methods may be called
// concurrently for different nodes; an error is logged, not fatal: a cluster
// under faults may well refuse.
type World interface {
	Nodes() int
	Clients() int
	Sessions() int
	Leader(ctx context.Context) (int, error)
	Owner(ctx context.Context, session int) (int, error)
	// Shared picks a session that several clients read, and OwnerOf asks one node for
	// the owner of one.
	Shared(pick uint64) (id string, err error)
	OwnerOf(ctx context.Context, id string, ask int) (int, error)
	Kill(node int) error
	Start(node int) error
	// Place gives a node that does not run the address of another, or with Nodes() an address that no node has had.
	Place(node, at int)
	Stop(ctx context.Context, node int) error // in order, waits until it ended
	// KillSupervisor ends the process that would report the end of a node.
	KillSupervisor(node int) error
	// OldProofs sends the voters the proofs that the former incarnations of all nodes
	// have ended, and returns how many there are.
	OldProofs() (int, error)
	Pause(node int) error
	Resume(node int) error
	MoveLeader(ctx context.Context) error
	// MoveVote moves the vote of one server, the leader's too, to one that follows,
	// and says whose and where to.
	MoveVote(ctx context.Context, pick uint64) (what string, err error)
	Drain(ctx context.Context, node int) error // starts it
	Undrain(ctx context.Context, node int) error
	Migrate(ctx context.Context, session, to int) error
	Fence(ctx context.Context, node int) error
	Displace() // has other clients attach to the sessions, now
	Rebalance(ctx context.Context) error
	LinkDown(node int, down bool) error
	SetLink(from, to string, p mesh.Policy)
	Sever(a, b string)

	// SetFaults puts faults of disk and clock in force in place of those that are. A
	// node may end by itself under some: that is no death until Settle.
	SetFaults(ctx context.Context, node int, f control.Faults) error
	// Settle waits until a node that had faults is well, and starts it if it has
	// ended over them.
	Settle(ctx context.Context, node int) error
	// Whole is nil while every node votes, and has the log. Damage and Wipe take a
	// node's memory of its votes: no second node may lose its own meanwhile.
	Whole(ctx context.Context) error
	// Damage does what the kind says to the files of a node that does not run, and
	// says what; sure, if the node must then not serve under its id.
	Damage(node int, kind Kind, pick uint64) (what string, sure bool, err error)
	// CheckReplaced reports a violation if a node that serves has not set its damaged files aside.
	CheckReplaced(node int)
	// Wipe removes the data of a node that does not run.
	Wipe(node int) error
}

// Event is what was really done.
type Event struct {
	At   int64  `json:"at"` // nanoseconds since the run began
	What string `json:"what"`
}

// Milliseconds is At.
func (e Event) Milliseconds() int64 { return e.At / 1e6 }

// Span is for how long a fault was under way, in nanoseconds since the run began.
type Span struct {
	Kind Kind   `json:"kind"`
	Node string `json:"node,omitempty"` // that it was aimed at
	From int64  `json:"from"`
	To   int64  `json:"to"`
}

// Runner carries a plan out.
type Runner struct {
	World World
	Apps  Apps         // may be nil
	Now   func() int64 // nanoseconds since the run began
	Log   func(Event)
	Did   func(Span) // may be nil
	// DemandService, if set, is called during a fault of a minority that has been the only fault since a time. The
	// fault lasts, and no other begins, until the call returns.
	DemandService func(ctx context.Context, f Fault, since int64)

	schedule *schedule

	mu     sync.Mutex
	next   int
	active map[int][]hop   // network faults in force
	turns  []chan struct{} // of each node's process: one fault at a time
	memory chan struct{}   // one node at a time loses its data
	faults []control.Faults
	// One owner at a time oversleeps: without a majority it would get no
	// successor.
	sleeper chan struct{}
	appTurn chan struct{} // one fault of apps at a time
}

// hop is one direction of one link under a fault.
type hop struct {
	from, to string
	policy   mesh.Policy
}

// Run carries out a plan that begins now, and lasts for length. Faults that are prolonged make it last longer.
// Run returns when all faults are undone; once ctx ends, it undoes them at once. It fails if a fault
// of the opening has found no target.
func (r *Runner) Run(ctx context.Context, plan []Fault, length time.Duration) error {
	r.schedule = newSchedule(r.Now)
	r.active = map[int][]hop{}
	r.memory, r.sleeper = make(chan struct{}, 1), make(chan struct{}, 1)
	r.appTurn = make(chan struct{}, 1)
	r.faults = make([]control.Faults, r.World.Nodes())
	r.turns = make([]chan struct{}, r.World.Nodes())
	for i := range r.turns {
		r.turns[i] = make(chan struct{}, 1)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, f := range plan {
		switch {
		case !r.schedule.await(ctx, f.At, f.weight()):
			return nil
		case f.Opening:
			if err := r.open(ctx, f); err != nil && ctx.Err() == nil {
				return err
			}
		default:
			wg.Go(func() {
				defer r.schedule.count(-f.weight())
				r.inflict(ctx, f, r.prepare(ctx, f))
			})
		}
	}
	r.schedule.await(ctx, length, 0)
	return nil
}

// weight is how many faults are in force from the time at which f is due. Jobs and faults of apps leave all nodes
// working, and a fault of the opening is counted only when it has found its target.
func (f Fault) weight() int {
	if f.Opening || f.Kind == Jobs || f.Kind.HitsApps() {
		return 0
	}
	return 1
}

// hold waits while a fault is in force. If a fault of a minority is the only fault when its time is
// up, it lasts until DemandService returns.
func (r *Runner) hold(ctx context.Context, f Fault) {
	if sleep(ctx, f.For) && f.demandsService {
		r.schedule.ifAlone(func(since int64) { r.DemandService(ctx, f, since) })
	}
}

func (r *Runner) logf(format string, args ...any) {
	r.Log(Event{At: r.Now(), What: fmt.Sprintf(format, args...)})
}

// try logs what is done, and why it failed.
func (r *Runner) try(err error, format string, args ...any) bool {
	what := fmt.Sprintf(format, args...)
	if err != nil {
		what += ": " + err.Error()
	}
	r.Log(Event{At: r.Now(), What: what})
	return err == nil
}

// inflict does one fault and undoes it.
func (r *Runner) inflict(ctx context.Context, f Fault, node int) {
	rng := rand.New(rand.NewPCG(f.Pick, f.Pick))
	f.demandsService = r.DemandService != nil && f.Kind.hitsMinority()
	if r.Did != nil {
		from := r.Now()
		defer func() { r.Did(Span{f.Kind, mesh.Node(node), from, r.Now()}) }()
	}
	switch f.Kind {
	case Kill, Pause, PauseKill, KillTwice:
		r.process(ctx, f, node)
	case KillAll:
		r.killAll(ctx, f)
	case Roll:
		r.roll(ctx)
	case MoveLead:
		r.try(r.World.MoveLeader(ctx), "move leadership")
	case MoveVote:
		r.moveVotes(ctx, f, rng)
	case Drain:
		if r.try(r.World.Drain(ctx, node), "drain %s", mesh.Node(node)) {
			sleep(ctx, f.For)
		}
		r.undrain(ctx, node)
	case Migrate:
		r.migrate(ctx, f, rng)
	case Sever:
		r.sever(ctx, f)
	case LinkDown:
		if r.try(r.World.LinkDown(node, true), "link of %s is down", mesh.Node(node)) {
			r.hold(ctx, f)
		}
		r.try(r.World.LinkDown(node, false), "link of %s is up", mesh.Node(node))
	case NoDialIn, NoDialOut, NoDialLink:
		r.closePorts(ctx, f, node, rng)
	case Flap:
		r.flap(ctx, f, node)
	case FenceLate:
		r.fenceLate(ctx, f, node)
	case Late:
		r.late(ctx, f, rng)
	case Oversleep:
		r.oversleep(ctx, f, rng)
	case Jobs:
		r.jobs(ctx, f, rng)
	case DiskFull, SyncFail, DiskStall, NoMemory:
		r.disk(ctx, f, node)
	case Alone:
		r.unsupervised(ctx, f, node)
	case Service:
		r.service(ctx, f, node)
	case OldProofs:
		r.oldProofs(ctx, f)
	case FlipLog, FlipSnap, CutFile, LoseFile, Wipe:
		r.forget(ctx, f, node)
	case Skew, Step:
		r.clocks(ctx, f, rng)
	case AppDeploy, AppKill:
		r.disturbApps(ctx, f, rng)
	case Stuck:
		r.stallLeader(ctx, f)
	case Readdress:
		r.readdress(ctx, rng)
	case LateVotes:
		r.lateVotes(ctx, f, node)
	case CrashVote:
		r.crashInVote(ctx, node, rng)
	case Sleep:
		r.asleep(ctx, f, node)
	default:
		hops := r.hops(ctx, f, node, rng)
		r.network(ctx, f, node, hops)
	}
}

// prepare returns the node that a fault hits. It gives the node sessions if the fault is harmless without them.
func (r *Runner) prepare(ctx context.Context, f Fault) int {
	node := r.resolve(ctx, f)
	if f.Kind == Estrange && node == r.resolve(ctx, Fault{Target: Leader, Pick: f.Pick}) {
		node = (node + 1) % r.World.Nodes()
	}
	if f.Kind == Estrange || f.Kind.closesPorts() {
		r.moveSessionsTo(ctx, node)
	}
	return node
}

// resolve finds whom a fault hits; where that cannot be found out now, the dice
// say.
func (r *Runner) resolve(ctx context.Context, f Fault) int {
	n := r.World.Nodes()
	for i := range n {
		if f.Target == mesh.Node(i) {
			return i
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	node, err := r.World.Leader(ctx)
	if f.Target == Owner {
		node, err = r.World.Owner(ctx, int(f.Pick%uint64(max(1, r.World.Sessions()))))
	}
	if err != nil || node < 0 || node >= n {
		return int(f.Pick % uint64(n))
	}
	return node
}

// take waits for a node's process to be free of faults and returns what frees
// it again. A channel and not a mutex: tests run in virtual time, which stands
// still while a mutex is waited for.
func (r *Runner) take(node int) (free func()) {
	r.turns[node] <- struct{}{}
	return func() { <-r.turns[node] }
}

func (r *Runner) process(ctx context.Context, f Fault, node int) {
	defer r.take(node)()
	name := mesh.Node(node)
	w := r.World
	switch f.Kind {
	case Pause:
		if r.try(w.Pause(node), "pause %s", name) {
			r.hold(ctx, f)
			r.try(w.Resume(node), "resume %s", name)
		}
		return
	case PauseKill:
		if r.try(w.Pause(node), "pause %s", name) {
			r.hold(ctx, f)
		}
	case KillTwice:
		r.try(w.Kill(node), "kill %s", name)
		r.try(w.Start(node), "start %s", name)
		sleep(ctx, f.For)
	}
	r.try(w.Kill(node), "kill %s", name)
	if f.Kind == Kill {
		r.hold(ctx, f)
	}
	r.try(w.Start(node), "start %s", name)
}

func (r *Runner) killAll(ctx context.Context, f Fault) {
	for i := range r.turns { // always in this order, to avoid a deadlock
		defer r.take(i)()
	}
	for i := range r.turns {
		r.try(r.World.Kill(i), "kill %s", mesh.Node(i))
	}
	sleep(ctx, f.For/4) // no node serves during this time
	for i := range r.turns {
		r.try(r.World.Start(i), "start %s", mesh.Node(i))
	}
}

// stopGrace bounds an orderly stop; a node that was cut off needs the kill.
const stopGrace = 10 * time.Second

func (r *Runner) roll(ctx context.Context) {
	for i := range r.turns {
		if ctx.Err() != nil {
			return
		}
		func() {
			defer r.take(i)()
			stop, cancel := context.WithTimeout(ctx, stopGrace)
			defer cancel()
			if !r.try(r.World.Stop(stop, i), "stop %s", mesh.Node(i)) {
				r.try(r.World.Kill(i), "kill %s", mesh.Node(i))
			}
			r.try(r.World.Start(i), "start %s", mesh.Node(i))
		}()
		sleep(ctx, time.Second)
	}
}

// undrain insists: a node left draining would not be undone.
func (r *Runner) undrain(ctx context.Context, node int) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	for !r.try(r.World.Undrain(ctx, node), "undrain %s", mesh.Node(node)) {
		if !sleep(ctx, 500*time.Millisecond) {
			return
		}
	}
}

func (r *Runner) migrate(ctx context.Context, f Fault, rng *rand.Rand) {
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	done, failed := 0, 0
	for end.Err() == nil && r.World.Sessions() > 0 {
		if r.World.Migrate(end, rng.IntN(r.World.Sessions()), rng.IntN(r.World.Nodes())) == nil {
			done++
		} else {
			failed++
		}
		sleep(end, 20*time.Millisecond)
	}
	r.logf("migrated %d sessions, %d refused or aborted", done, failed)
}

// jobs keeps drains and rebalances going.
func (r *Runner) jobs(ctx context.Context, f Fault, rng *rand.Rand) {
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	for end.Err() == nil {
		node := rng.IntN(r.World.Nodes())
		r.try(r.World.Drain(end, node), "drain %s", mesh.Node(node))
		sleep(end, jobMin+time.Duration(rng.Int64N(int64(jobMin))))
		r.undrain(ctx, node)
		r.try(r.World.Rebalance(end), "rebalance")
		sleep(end, jobMin+time.Duration(rng.Int64N(int64(jobMin))))
	}
}

// jobMin is how long a drain, and what follows it, has at least.
const jobMin = 3 * time.Second

// moveVotes moves votes until its time is over. No fence can be appended for six
// seconds after each: faults beside it last longer for that.
func (r *Runner) moveVotes(ctx context.Context, f Fault, rng *rand.Rand) {
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	for end.Err() == nil {
		what, err := r.World.MoveVote(ctx, rng.Uint64())
		r.try(err, "move the vote of %s", what)
		sleep(end, jobMin+time.Duration(rng.Int64N(int64(jobMin))))
	}
}

func (r *Runner) sever(ctx context.Context, f Fault) {
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	r.logf("sever all streams between nodes for %v", rounded(f.For))
	for end.Err() == nil {
		for i := range r.World.Nodes() {
			for j := range i {
				r.World.Sever(mesh.Node(i), mesh.Node(j))
			}
		}
		sleep(end, f.For/severTimes)
	}
}

// severTimes is how often streams break while they are severed: each time finds
// some command with its answer under way.
const severTimes = 12

func (r *Runner) flap(ctx context.Context, f Fault, node int) {
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	for i := 0; end.Err() == nil; i++ {
		part := Fault{Kind: CutOff, For: f.For / 8}
		r.network(end, part, node, r.around(node, true, true, true))
		sleep(end, f.For/8)
	}
}

// newsDelay is how late a node learns what the log says: as much as a follower
// takes without calling an election (the local profile's heartbeat timeout is
// 500 ms), since a node that knows no leader can propose nothing.
const newsDelay = 300 * time.Millisecond

// fenceLateMin is the time for one round of fenceLate. Its fence waits until the owner's lease has ended.
const fenceLateMin = 2 * time.Second

// moveSessionsTo moves as many of the sessions under load to a node as it can in a second.
func (r *Runner) moveSessionsTo(ctx context.Context, node int) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var moves sync.WaitGroup
	for session := range r.World.Sessions() {
		moves.Go(func() { _ = r.World.Migrate(ctx, session, node) }) // it may be there already
	}
	moves.Wait()
}

// fenceLate stops an owner until it is fenced, has other clients attach to its
// sessions, so that these have new owners, and lets it go on: for newsDelay it does not
// learn what is committed, while all that its clients had sent waits in its sockets, and
// what it proposes arrives. That must come to nothing.
func (r *Runner) fenceLate(ctx context.Context, f Fault, node int) {
	leader := r.resolve(ctx, Fault{Target: Leader, Pick: f.Pick})
	if node == leader {
		node = (leader + 1) % r.World.Nodes()
	}
	defer r.take(node)()
	r.moveSessionsTo(ctx, node)
	f.For = max(f.For, fenceLateMin)
	slow := []hop{{mesh.Node(leader), mesh.Node(node), mesh.Policy{Dialled: newsDelay}}}
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.network(ctx, f, node, slow)
	}()
	name := mesh.Node(node)
	for end.Err() == nil && r.try(r.World.Pause(node), "pause %s, to which %s talks slowly", name, mesh.Node(leader)) {
		for !r.try(r.World.Fence(end, node), "fence %s", name) && sleep(end, newsDelay) {
		}
		r.World.Displace()
		sleep(end, newsDelay) // the new owners answer
		r.try(r.World.Resume(node), "resume %s", name)
		sleep(end, 4*newsDelay) // by then it has registered again, and may own sessions
	}
	<-done
}
