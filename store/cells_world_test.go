package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// testCell is one cell of a world.
type testCell struct {
	id uint32
	s  *testStore
	// replica was loaded from a snapshot of s, and has applied the same entries since.
	replica *Store
	// entryUS is the time of entries. It stands still while the cell is down, and missedUS counts that time.
	entryUS, missedUS uint64
	down              bool
	versions          map[uint32]uint64 // of the roster's records after the last entry
}

// delayedCommand is a command in the network. then runs each time that it is accepted, and may be nil.
type delayedCommand struct {
	cell *testCell
	cmd  *wire.Command
	then func(*wire.Result)
}

// world is a cluster of several real stores, and a network that loses, delays, repeats and reorders commands.
type world struct {
	t   *testing.T
	rnd *rand.Rand
	ledger
	cells   []*testCell // including the removed cells, which still get delayed commands
	delayed []delayedCommand
	nowUS   uint64 // real time
	serial  uint64
	// calm turns all faults off.
	calm bool
	// hasOpeners says that every session has the identity that openerOf gives.
	hasOpeners bool
	// seen counts the cases that have occurred.
	seen map[string]int
}

// newWorld returns a cluster of one cell.
func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, rnd: rand.New(rand.NewPCG(seed, 0)), ledger: newLedger(), seen: map[string]int{}}
	w.startCell(&wire.InitCluster{FeatureLevel: wire.FeatureLevel})
	return w
}

func (w *world) startCell(init *wire.InitCluster) *testCell {
	c := &testCell{
		id:       init.GetCell().GetId(),
		s:        newTestStore(),
		replica:  New(),
		entryUS:  w.rnd.Uint64N(5000) * second,
		versions: map[uint32]uint64{},
	}
	w.cells, init.ClusterId = append(w.cells, c), []byte("cluster")
	w.mustApply(c, init)
	w.mustApply(c, &wire.SyncTime{OffsetUs: 1 << 50, Several: true})
	for i := range 2 {
		w.mustApply(c, registerCmd(fmt.Sprintf("w%d.%d", c.id, i), "first", 0))
	}
	return c
}

// addCell adds a cell.
func (w *world) addCell() *testCell {
	first, name := w.cells[0], fmt.Sprint("cell", w.next())
	res := w.mustApply(first, &wire.AddCell{Name: name, LogId: []byte(name)})
	return w.startCell(
		&wire.InitCluster{
			FeatureLevel: wire.FeatureLevel,
			Cell:         &wire.NewCell{Id: res.Cell, Name: name, LogId: []byte(name), Epochs: res.Epoch},
		},
	)
}

func (w *world) cell(id uint32) *testCell {
	return w.cells[slices.IndexFunc(w.cells, func(c *testCell) bool { return c.id == id })]
}

// next returns a number that it has not returned before.
func (w *world) next() uint64 {
	w.serial++
	return w.serial
}

func (w *world) oneIn(n int) bool { return w.rnd.IntN(n) == 0 }

// fault is oneIn, but false while the world is calm.
func (w *world) fault(n int) bool { return !w.calm && w.oneIn(n) }

func pick[T any](w *world, list []T) (v T) {
	if len(list) == 0 {
		return v
	}
	return list[w.rnd.IntN(len(list))]
}

// commandOf returns m if it is a Command, and otherwise the Command whose kind is m.
func commandOf(m proto.Message) *wire.Command {
	c, ok := m.(*wire.Command)
	if ok {
		return c
	}
	c = &wire.Command{}
	kinds := c.ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		if kinds.Get(i).Message() == m.ProtoReflect().Descriptor() {
			c.ProtoReflect().Set(kinds.Get(i), protoreflect.ValueOfMessage(m.ProtoReflect()))
		}
	}
	return c
}

// send gives a command to the network.
func (w *world) send(c *testCell, m proto.Message, then func(*wire.Result)) {
	d := delayedCommand{c, commandOf(m), then}
	if w.fault(4) {
		w.delayed = append(w.delayed, d)
		if w.oneIn(2) {
			return
		}
	}
	w.deliver(d)
}

func (w *world) deliver(d delayedCommand) {
	if d.cell.down {
		return
	}
	if res := w.apply(d.cell, d.cmd); res.Code == wire.Code_OK && d.then != nil {
		d.then(res)
	}
}

// deliverDelayed applies a delayed command: mostly a recent one, and sometimes one of any age.
func (w *world) deliverDelayed() {
	if len(w.delayed) == 0 {
		return
	}
	i := len(w.delayed) - 1 - w.rnd.IntN(min(len(w.delayed), pick(w, []int{8, 64, 1 << 20})))
	d := w.delayed[i]
	if w.oneIn(2) {
		w.delayed = slices.Delete(w.delayed, i, i+1)
	}
	w.deliver(d)
}

func (w *world) mustApply(c *testCell, m proto.Message) *wire.Result {
	w.t.Helper()
	res := w.apply(c, commandOf(m))
	if res.Code != wire.Code_OK {
		w.t.Fatalf("cell %d: %v: %v", c.id, m, res.Code)
	}
	return res
}

// apply applies a command to a cell and to its replica, and checks the outcome against the ledger.
func (w *world) apply(c *testCell, cmd *wire.Command) *wire.Result {
	entry := func(cmds ...*wire.Command) ([]*wire.Result, []state.Event) {
		e := &wire.Entry{TimeUs: c.entryUS, WallUs: int64(w.nowUS), Commands: cmds}
		results, events := c.s.Apply(c.s.Index()+1, e)
		replicated, _ := c.replica.Apply(c.s.Index(), e)
		if c.s.Hash() != c.replica.Hash() || len(cmds) > 0 && !proto.Equal(results[0], replicated[0]) {
			w.t.Fatalf("cell %d: the replica differs after %v", c.id, cmds)
		}
		return results, events
	}
	entry() // so that the command's entry sweeps nothing
	before := c.s.version()
	results, events := entry(cmd)
	res := results[0]
	if (res.Code != wire.Code_OK || res.Duplicate && cmd.GetCopyRoster() == nil && cmd.GetWrite().GetDelivery() == nil) &&
		(c.s.version() != before || len(events) > 0) {
		w.t.Fatalf("cell %d: %v has changed the tables, although its result is %v", c.id, cmd, res)
	}
	if err := w.audit(c, cmd, res, events); err != nil {
		w.t.Fatalf("cell %d, %d s: %v\ncommand: %v\nresult: %v", c.id, w.nowUS/second, err, cmd, res.Code)
	}
	return res
}

func (w *world) passTime(us uint64) {
	w.nowUS += us
	for _, c := range w.cells {
		if c.down {
			c.missedUS += us
		} else {
			c.entryUS += us
		}
	}
}

// resume ends a cell's outage. Its log time jumps, or stays behind.
func (w *world) resume(c *testCell) {
	offset := c.s.WallClock().GetOffsetUs()
	sync := &wire.SyncTime{ReplacesUs: offset, OffsetUs: offset + int64(c.missedUS), Several: true, SinceUs: c.s.TimeUS()}
	if w.oneIn(3) {
		sync.Decision = wire.JumpDecision_JUMP_DECISION_DISMISS
	}
	c.down, c.missedUS = false, 0
	if w.mustApply(c, sync).TimeUs != 0 {
		w.seen["jump"]++
	}
}

// reload checks a cell's invariants, and replaces its replica by one that is loaded from a snapshot.
func (w *world) reload(c *testCell) {
	checkInvariants(w.t, c.s)
	list := records(w.t, c.s.Snapshot())
	if !slices.EqualFunc(list, records(w.t, c.replica.Snapshot()), func(a, b *wire.SnapshotRecord) bool { return proto.Equal(a, b) }) {
		w.t.Fatalf("cell %d: the replica's snapshot differs:\n%s", c.id, diffRecords(list, records(w.t, c.replica.Snapshot())))
	}
	c.replica = load(w.t, list).Store
}
