package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"path/filepath"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/control"
	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

// With --cells a script replaces the plan of faults: the cluster grows from one cell, loses a whole cell for a
// while, and shrinks back. Each step waits for a state and not for a time, so a slow machine only makes the run longer.

const (
	cellSize = 3
	// stepLimit bounds a step of the script that hangs.
	stepLimit = 3 * time.Minute
)

// cellName returns the name of cell k: first, b, c and so on.
func cellName(k int) string {
	if k == 0 {
		return wire.FirstCellName
	}
	return string(rune('a' + k))
}

// cellOf returns the number of node i's cell.
func (c *cluster) cellOf(i int) int {
	if c.cells == 1 {
		return 0
	}
	return i / cellSize
}

// nodesOf returns the nodes of cell k.
func nodesOf(k int) []int { return []int{k * cellSize, k*cellSize + 1, k*cellSize + 2} }

// idInSlots returns the first session id with a prefix whose slot is in [from, to).
func idInSlots(prefix string, from, to int) string {
	for i := 0; ; i++ {
		if id := fmt.Sprint(prefix, ".", i); from <= int(wire.SlotOf(id)) && int(wire.SlotOf(id)) < to {
			return id
		}
	}
}

// movingID returns a session id with a prefix that changes cells. The first cell keeps the lowest slots.
func movingID(prefix string) string { return idInSlots(prefix, wire.Slots/2, wire.Slots) }

// cellScript is the course of a run with cells.
type cellScript struct {
	*torture
	probes  *cellProbes
	nemesis *cellNemesis
}

// runCells returns when the cluster has one cell again, or when ctx ends.
func (t *torture) runCells(ctx context.Context) {
	s := &cellScript{torture: t, probes: &cellProbes{load: t.load}, nemesis: newCellNemesis(t)}
	var events net.Listener
	err := s.probes.open(ctx)
	if err == nil {
		events, err = net.Listen("unix", t.cluster.eventSocket())
	}
	if err != nil {
		t.complain(check.Violation{Check: "harness", Detail: err.Error()})
		return
	}
	load, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { s.probes.callFromAllNodes(load) })
	wg.Go(func() {
		for {
			conn, err := events.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { control.ReceiveEvent(conn, func(e control.Event) { s.handle(load, e) }) })
		}
	})
	for _, step := range []func(context.Context){s.grow, s.loseResponses, s.stopCell, s.shrink} {
		if ctx.Err() == nil {
			step(ctx)
		}
	}
	stop()
	_ = events.Close()
	wg.Wait()
	s.nemesis.await()
	s.probes.finish(ctx)
}

// handle runs while the node that reports e waits.
func (s *cellScript) handle(ctx context.Context, e control.Event) {
	node, _ := s.cluster.index(e.Node)
	switch e.Kind {
	case control.Unfrozen:
		s.probes.jobs.Go(func() { s.probes.checkFenced(ctx, node, e.Session) })
	case "pivot":
		s.probes.checkExported(ctx, node, e.Session)
	case "import_sessions":
		s.probes.writeImported(ctx, node, e.Session)
	}
	s.nemesis.afterCommit(node, e.Kind)
}

// await polls until done returns nil. A node that has crashed is a violation. After stepLimit the run is undecided.
func (s *cellScript) await(ctx context.Context, what string, done func(context.Context) error) {
	step, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	var last error
	err := proc.Poll(step, 200*time.Millisecond, func() error {
		for _, d := range s.cluster.died() {
			s.complain(check.Violation{Check: "crash", Detail: d})
			return nil
		}
		request, cancel := context.WithTimeout(step, opLimit)
		defer cancel()
		if err := done(request); err == nil || step.Err() == nil {
			last = err
		}
		return errors.Join(last, step.Err())
	})
	switch {
	case ctx.Err() != nil:
	case err != nil:
		s.complain(check.Violation{Check: check.Undecided, Detail: fmt.Sprintf("waited %v for %s: %v", stepLimit, what, err)})
	default:
		s.say("%s", what)
	}
}

// awaitSettled waits until the cluster has so many cells, each with its share, and all faults have ended.
func (s *cellScript) awaitSettled(ctx context.Context, cells int) {
	s.await(ctx, fmt.Sprintf("the slots are settled in %d cells", cells), func(ctx context.Context) error {
		st, err := s.cluster.admin.Cells(ctx)
		if err == nil && (!st.Settled || len(st.Cells) != cells || st.Cells[cells-1].Slots == 0) {
			err = fmt.Errorf("%d slots must move; %s", st.SlotsToMove(), st.Obstacles())
		}
		return err
	})
	s.nemesis.await()
}

func (s *cellScript) grow(ctx context.Context) {
	c := s.cluster
	for ; c.started < c.n; c.started++ {
		s.nemesis.start(c.started)
	}
	s.await(ctx, "the new cells have formed", c.healthy)
	// Only now, so that their epochs are above the counters of the new cells (C5).
	if err := s.probes.openAll(ctx, s.probes.witnesses); err != nil && ctx.Err() == nil {
		s.complain(check.Violation{Check: "open", Detail: err.Error()})
	}
	s.await(ctx, "the witnesses are open", s.probes.checkEpochs)
	s.nemesis.aim()
	s.await(ctx, "the cells are told to balance", c.admin.BalanceCells)
	s.awaitSettled(ctx, c.cells)
	s.await(ctx, "the witnesses are found", s.probes.checkEpochs)
	s.await(ctx, "all nodes are healthy", c.healthy)
	s.probes.replayTokens(ctx)
	if ctx.Err() == nil {
		s.verify(context.WithoutCancel(ctx)) // it would report a cancellation as a violation
	}
}

// loseResponses makes the nodes of other cells repeat calls that have taken effect in the first cell. It kills
// the session's owner, so that only the log can recognize the repeats.
func (s *cellScript) loseResponses(ctx context.Context) {
	var owner int
	s.await(ctx, "the called session has an owner", func(ctx context.Context) (err error) {
		owner, err = s.cluster.ownerSaidBy(ctx, s.cluster.admin, s.probes.called[0])
		return err
	})
	if n := s.nemesis; n.enabled && ctx.Err() == nil {
		n.cut(0, false)
		pause(ctx, faultFor*2/3)
		n.mu.Lock()
		n.kill(owner)
		n.mu.Unlock()
		n.await()
		s.await(ctx, "all nodes are healthy", s.cluster.healthy)
	}
}

// stopCell kills a whole cell, the first one if the seed is odd, until the other cells have passed their checks.
func (s *cellScript) stopCell(ctx context.Context) {
	victim := int(1 - s.seed%2)
	var homes map[int]string
	s.await(ctx, "each cell has a witness", func(ctx context.Context) (err error) {
		homes, err = s.probes.findWitnesses(ctx)
		return err
	})
	if victim == 0 {
		s.keys.outageEnd.Store(math.MaxInt64)
		defer func() { s.keys.outageEnd.Store(s.keys.rec.Now() + int64(opLimit)) }()
	}
	s.nemesis.log("kill all of cell %s", cellName(victim))
	for _, i := range nodesOf(victim) {
		_ = s.cluster.Kill(i)
	}
	s.probes.checkStoppedCell(ctx, victim, homes)
	for _, i := range nodesOf(victim) {
		s.nemesis.start(i)
	}
	s.await(ctx, "cell "+cellName(victim)+" is back", s.cluster.healthy)
}

func (s *cellScript) shrink(ctx context.Context) {
	c := s.cluster
	s.nemesis.aim()
	for k := 1; k < c.cells; k++ {
		s.await(ctx, "cell "+cellName(k)+" is told to leave", func(ctx context.Context) error {
			if err := c.admin.RemoveCell(ctx, cellName(k)); wire.CodeOf(err) != wire.Code_UNKNOWN_CELL {
				return err
			}
			return nil // an earlier request has taken effect
		})
	}
	s.awaitSettled(ctx, 1)
	s.await(ctx, "the witnesses are back", s.probes.checkEpochs)
	_ = c.collectOnce(ctx)
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // a cell's last node has no majority, and would wait longer
	defer cancel()
	var wg sync.WaitGroup
	for i := cellSize; i < c.n; i++ {
		wg.Go(func() {
			_ = c.Stop(ctx, i)
			_ = c.Kill(i)
		})
	}
	wg.Wait()
	c.started = cellSize
	s.say("the other nodes have stopped")
}

// cellArgs returns the flags of node i in a run with cells.
func (c *cluster) cellArgs(i int) []string {
	if c.cells == 1 {
		return nil
	}
	return []string{"--cell", cellName(c.cellOf(i)), "--events", c.eventSocket()}
}

func (c *cluster) eventSocket() string { return filepath.Join(c.sockets, "events") }
