// Package nemesis decides what goes wrong, when, and for how long, and does it.
// The plan follows from the seed alone. The node that "leader" or "owner"
// stands for is looked up when the fault is due, and logged.
package nemesis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sort"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
)

// Kind of fault.
type Kind string

const (
	Kill       Kind = "kill"         // SIGKILL, restart after For
	Pause      Kind = "pause"        // SIGSTOP, SIGCONT after For
	Isolate    Kind = "isolate"      // a node from all other nodes; clients reach it
	CutOff     Kind = "cut-off"      // a node from all others
	OneWayIn   Kind = "one-way-in"   // a node hears no other node
	OneWayOut  Kind = "one-way-out"  // no other node hears it
	NoDialIn   Kind = "no-dial-in"   // no node and no client can dial a node's ports
	NoDialOut  Kind = "no-dial-out"  // a node cannot dial the ports of any other
	NoDialLink Kind = "no-dial-link" // a node cannot dial the leader's ports, or the leader not the node's
	Halves     Kind = "halves"       // two groups, clients on both sides
	Ring       Kind = "ring"         // each node hears only one neighbour
	Bridge     Kind = "bridge"       // two nodes see each other only through a third
	Estrange   Kind = "estrange"     // an owner and the leader do not see each other; the owner keeps its lease through the others
	ClientCut  Kind = "client-cut"   // clients from the owner of a session, no more
	Slow       Kind = "slow"         // delay and jitter everywhere
	Lossy      Kind = "lossy"        // packets lost and duplicated everywhere
	LossyNode  Kind = "lossy-node"   // a quarter of the packets between a node and the other nodes lost, also those of TCP
	Sever      Kind = "sever"        // all streams between nodes reset, again and again
	MoveLead   Kind = "move-leader"  // leadership handed on
	MoveVote   Kind = "move-vote"    // a voter's vote goes to a spare, and on
	Drain      Kind = "drain"        // a node drained, undrained after For
	Migrate    Kind = "migrate"      // random sessions moved to random nodes
	Roll       Kind = "rolling"      // every node stopped in order and started again
	KillAll    Kind = "kill-all"     // all at once, restart after For
	PauseKill  Kind = "pause-kill"   // SIGSTOP, then SIGKILL, then restart
	Flap       Kind = "flap"         // a node cut off and back in quick turns
	KillTwice  Kind = "kill-restart" // killed again as soon as it runs
	FenceLate  Kind = "fence-late"   // an owner stopped and fenced, and slow to learn of it when it goes on
	Late       Kind = "late-answers" // an owner stopped, while what it sent a client host is under way for as long
	Oversleep  Kind = "oversleep"    // an owner stopped until another has taken its place
	Jobs       Kind = "jobs"         // all the while: one node after the other drained, sessions rebalanced
	Reorder    Kind = "reorder"      // packets overtake each other everywhere
	Rate       Kind = "rate-limit"   // a node's links carry little
	DiskFull   Kind = "disk-full"    // a node's disk has no room
	SyncFail   Kind = "fsync-error"  // a node's disk cannot sync, and forgets what it should have
	DiskStall  Kind = "disk-stall"   // writes to a node's disk do not end
	FlipLog    Kind = "flip-log"     // a bit of a killed node's log is flipped
	FlipSnap   Kind = "flip-snap"    // a bit of its newest snapshot
	CutFile    Kind = "cut-file"     // its log, its log's metadata, or a snapshot is cut short
	LoseFile   Kind = "lose-file"    // a node is down, then all crash, and a file of another is missing, cut or blank
	Wipe       Kind = "wipe"         // its data directory is removed: a new voter comes in its place
	Skew       Kind = "clock-skew"   // each node's clock runs at another rate
	Step       Kind = "clock-step"   // wall clocks jump by up to half a day
	LinkDown   Kind = "link-down"    // a node's link is down; only where nodes have networks of their own
	Sleep      Kind = "sleep"        // a node's machine sleeps: its timers' clock stands still
	NoMemory   Kind = "no-memory"    // a node's process runs out of memory
	Alone      Kind = "unsupervised" // a node's supervisor is killed; later the node is, and that is not reported
	Service    Kind = "service"      // a service manager ends all processes of a node, and starts it at once
	OldProofs  Kind = "old-proofs"   // the proofs that former incarnations have ended are sent again and again
	AppDeploy  Kind = "app-deploy"   // each app replaced by a new process, repeatedly
	AppKill    Kind = "app-kill"     // SIGKILL of one app or all apps, repeatedly
	Readdress  Kind = "readdress"    // a node misses an election, then all restart at new addresses and at each other's
	LateVotes  Kind = "late-votes"   // during elections, what a node sends and gets over TCP is seconds late, and out of order
	CrashVote  Kind = "crash-vote"   // during an election, a node crashes after one of its writes of term and vote
	Stuck      Kind = "stuck-leader" // the leader isolated while its disk stalls, so that it cannot step down
)

// Kinds lists the faults that a plan draws from by default, in a fixed order.
var Kinds = []Kind{
	Kill, Pause, Isolate, CutOff, OneWayIn, OneWayOut, Halves, Ring, Bridge, ClientCut, Slow, Lossy,
	Sever, MoveLead, MoveVote, Drain, Migrate, Roll, KillAll, PauseKill, Flap, KillTwice, FenceLate, Late, Oversleep,
	Reorder, Rate, DiskFull, SyncFail, DiskStall, FlipLog, FlipSnap, CutFile, LoseFile, Wipe, Skew, Step, Sleep, Jobs,
	NoMemory, Alone, Service, OldProofs, NoDialIn, NoDialOut, NoDialLink, Estrange, LossyNode, AppDeploy, AppKill,
	Readdress, LateVotes, CrashVote,
}

// OptionalKinds lists the faults that a plan has only on request.
var OptionalKinds = []Kind{Stuck}

// HitsApps reports whether the fault acts on apps and not on nodes.
func (k Kind) HitsApps() bool { return k == AppDeploy || k == AppKill }

// closesPorts reports whether the fault blocks connections by who dials.
func (k Kind) closesPorts() bool { return k == NoDialIn || k == NoDialOut || k == NoDialLink }

// IsPartition reports whether the fault keeps some hosts from reaching others.
func (k Kind) IsPartition() bool {
	return k.closesPorts() ||
		slices.Contains([]Kind{Isolate, CutOff, OneWayIn, OneWayOut, Halves, Ring, Bridge, Estrange, ClientCut, Flap, LinkDown}, k)
}

// hitsMinority reports whether the fault is a lasting one of one node or one link, so that the other nodes work and
// all clients reach them.
func (k Kind) hitsMinority() bool {
	return k.closesPorts() || slices.Contains([]Kind{
		Kill,
		Pause,
		PauseKill,
		Sleep,
		Alone,
		Isolate,
		CutOff,
		OneWayIn,
		OneWayOut,
		Bridge,
		Estrange,
		ClientCut,
		LinkDown,
		LossyNode,
		DiskFull,
		SyncFail,
		DiskStall,
		NoMemory,
	}, k)
}

// Target selectors besides node names.
const (
	Leader = "leader"
	Owner  = "owner" // of the session drawn by Pick
)

// Fault is one step of a plan.
type Fault struct {
	At     time.Duration `json:"at"`  // since the plan began
	For    time.Duration `json:"for"` // until it is undone
	Kind   Kind          `json:"kind"`
	Target string        `json:"target,omitempty"`
	Pick   uint64        `json:"pick"` // randomness for choices at run time
	// Opening marks a fault of the opening; see DefaultPlan.
	Opening bool `json:"opening,omitempty"`
	// Ports has the ports that the fault closes. NewOnly spares the connections that exist.
	Ports   mesh.Ports `json:"ports,omitempty"`
	NewOnly bool       `json:"new_only,omitempty"`

	// demandsService is set when a fault of a minority begins, and not in faults that are parts of another.
	demandsService bool
}

// rounded is a duration in milliseconds, for the log.
func rounded(d time.Duration) string { return fmt.Sprint(d.Milliseconds(), " ms") }

func (f Fault) String() string {
	return fmt.Sprintf("%s: %s %s for %v", rounded(f.At), f.Kind, f.Target, rounded(f.For))
}

// Quarter is how a run is divided: three quarters with faults, one calm.
const (
	quarterMin = 4 * time.Second
	quarterMax = 20 * time.Second
	quarters   = 9 // of a short run
)

// Plan draws the faults of a run of the given length over nodes n1…nN: for each
// quarter a few kinds. Every kind comes once before any comes again; Jobs go on
// from the beginning to the end. warm is how long the start stays calm.
//
// Faults of apps are drawn separately, one for each quarter, so a seed gives the same
// faults of nodes on a machine that cannot run apps.
func Plan(seed uint64, length, warm time.Duration, nodes int, kinds []Kind) []Fault {
	ofNodes := slices.DeleteFunc(slices.Clone(kinds), Kind.HitsApps)
	ofApps := slices.DeleteFunc(slices.Clone(kinds), func(k Kind) bool { return !k.HitsApps() })
	out := append(
		drawFaults(rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15)), length, warm, nodes, ofNodes, 3),
		drawFaults(rand.New(rand.NewPCG(seed, 1)), length, warm, nodes, ofApps, 1)...)
	sort.SliceStable(out, func(i, j int) bool { return out[i].At < out[j].At })
	return out
}

// drawFaults draws 1 to perQuarter faults for each quarter that is not calm.
func drawFaults(rng *rand.Rand, length, warm time.Duration, nodes int, kinds []Kind, perQuarter int) []Fault {
	if len(kinds) == 0 {
		return nil
	}
	var out []Fault
	if i := slices.Index(kinds, Jobs); i >= 0 {
		kinds = slices.Delete(slices.Clone(kinds), i, i+1)
		if warm < length {
			out = append(out, Fault{At: warm, For: length - warm, Kind: Jobs, Pick: rng.Uint64()})
		}
		if len(kinds) == 0 {
			return out
		}
	}
	var deck []Kind
	draw := func() Kind {
		if len(deck) == 0 {
			deck = append(deck, kinds...)
			rng.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		}
		k := deck[0]
		deck = deck[1:]
		return k
	}
	quarter := min(max(length/quarters, quarterMin), quarterMax)
	for q := 0; ; q++ {
		begin := warm + time.Duration(q)*quarter
		if begin+quarter > length {
			break
		}
		if q%4 == 3 {
			continue // calm
		}
		for range 1 + rng.IntN(perQuarter) {
			f := Fault{Kind: draw(), Target: target(rng, nodes), Pick: rng.Uint64()}
			f.At = begin + time.Duration(rng.Int64N(int64(quarter)/4))
			// Long enough for a failover now and then, and too short for one.
			f.For = quarter/5 + time.Duration(rng.Int64N(int64(quarter)*4/5))
			f.For = min(f.For, begin+quarter-f.At)
			if f.Kind.closesPorts() {
				drawPorts(&f)
			}
			out = append(out, f)
		}
	}
	return out
}

func target(rng *rand.Rand, nodes int) string {
	switch rng.IntN(4) {
	case 0:
		return Leader
	case 1:
		return Owner
	}
	return fmt.Sprintf("n%d", 1+rng.IntN(nodes))
}
