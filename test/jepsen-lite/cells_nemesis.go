package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/lab/mesh"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/nemesis"
)

// faultFor is how long a node stays down, or a cell cut off.
const faultFor = time.Second

// aimedCommands are the seven commands of a handoff, and the one that delivers messages.
var aimedCommands = []string{
	"expect_slots", "offer_slots", "pivot", "import_sessions", "cede_slots", "own_slots", "forget_slots", "deliver_messages",
}

// aimedFaults follow a command that node i has committed, as a cell's leader or as the target of a move.
var aimedFaults = []func(n *cellNemesis, i int){
	func(n *cellNemesis, i int) { n.kill(i) },
	func(n *cellNemesis, i int) { n.cut(n.cluster.cellOf(i), true) },
	func(n *cellNemesis, i int) { // in each cell another node: sources and targets of moves, or leaders
		for k := range n.cluster.cells {
			others := slices.DeleteFunc(nodesOf(k), func(j int) bool { return j == i })
			n.kill(others[n.rng.IntN(len(others))])
		}
	},
	func(n *cellNemesis, i int) { n.cut(n.cluster.cellOf(i), false) },
}

// cellNemesis lets one fault follow each of aimedCommands: half of them while the cluster grows, and the others
// while it shrinks. The seed draws the pairs.
type cellNemesis struct {
	*torture
	enabled bool
	repairs sync.WaitGroup

	mu      sync.Mutex
	rng     *rand.Rand
	order   []string // of the commands
	pending []string // the commands that wait for their fault
	aims    int      // calls of aim
	spent   bool     // the current handoff has had a fault
	down    map[int]bool
}

func newCellNemesis(t *torture) *cellNemesis {
	n := &cellNemesis{
		torture: t,
		enabled: len(t.kinds) > 0,
		rng:     rand.New(rand.NewPCG(t.seed, 4<<20)),
		order:   slices.Clone(aimedCommands),
		down:    map[int]bool{},
	}
	n.rng.Shuffle(len(n.order), func(i, j int) { n.order[i], n.order[j] = n.order[j], n.order[i] })
	return n
}

// aim lets faults follow the next half of the commands.
func (n *cellNemesis) aim() {
	n.mu.Lock()
	defer n.mu.Unlock()
	half := len(n.order) / 2
	if n.enabled {
		n.pending = slices.Clone(n.order[n.aims*half:][:half])
		n.aims, n.spent = n.aims+1, true // the first handoff has no fault
	}
}

func (n *cellNemesis) afterCommit(i int, command string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if at := slices.Index(n.pending, command); at >= 0 && !n.spent {
		n.pending, n.spent = slices.Delete(n.pending, at, at+1), true
		n.log("%s has committed %s", mesh.Node(i), command)
		aimedFaults[slices.Index(n.order, command)%len(aimedFaults)](n, i)
	} else if command == "forget_slots" {
		n.spent = false
	}
}

// await stops further faults, and returns when all are repaired.
func (n *cellNemesis) await() {
	n.mu.Lock()
	if len(n.pending) > 0 {
		n.log("no fault has followed %v", n.pending)
	}
	n.pending = nil
	n.mu.Unlock()
	n.repairs.Wait()
}

func (n *cellNemesis) log(format string, args ...any) {
	n.recordFault(nemesis.Event{At: n.rec.Now(), What: fmt.Sprintf(format, args...)})
}

func (n *cellNemesis) repairLater(kind nemesis.Kind, target string, repair func()) {
	n.log("%s %s", kind, target)
	from := n.rec.Now()
	n.repairs.Go(func() {
		time.Sleep(faultFor)
		repair()
		n.recordSpan(nemesis.Span{Kind: kind, Node: target, From: from, To: n.rec.Now()})
	})
}

func (n *cellNemesis) start(i int) {
	if err := n.cluster.Start(i); err != nil {
		n.complain(check.Violation{Check: "harness", Detail: err.Error()})
	}
}

// kill kills node i, and starts it again later. n.mu is held.
func (n *cellNemesis) kill(i int) {
	if n.down[i] {
		return
	}
	n.down[i] = true
	_ = n.cluster.Kill(i)
	n.repairLater(nemesis.Kill, mesh.Node(i), func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.start(i)
		delete(n.down, i)
	})
}

// cut blocks the links from cell k to the other cells, and if inbound is set, the links to it too. The repair
// resets the connections, so the blocked responses are lost.
func (n *cellNemesis) cut(k int, inbound bool) {
	c := n.cluster
	set := func(blocked bool) {
		for _, i := range nodesOf(k) {
			for j := range c.n {
				if c.cellOf(j) == k {
					continue
				}
				if !blocked {
					c.Sever(mesh.Node(i), mesh.Node(j))
				}
				c.SetLink(mesh.Node(i), mesh.Node(j), mesh.Policy{Blocked: blocked})
				c.SetLink(mesh.Node(j), mesh.Node(i), mesh.Policy{Blocked: blocked && inbound})
			}
		}
	}
	set(true)
	kind := nemesis.OneWayOut
	if inbound {
		kind = nemesis.Isolate
	}
	n.repairLater(kind, "cell "+cellName(k), func() { set(false) })
}
