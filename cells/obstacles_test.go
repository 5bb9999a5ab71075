package cells

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func (c *testCell) setState(cell *testCell, state wire.CellState) {
	c.must(&wire.Command{Kind: &wire.Command_SetCellState{SetCellState: &wire.SetCellState{Cell: cell.id, State: state}}})
}

// await lets virtual time pass until cond holds.
func (c *testCell) await(what string, cond func() bool) {
	c.t.Helper()
	for limit := time.Now().Add(10 * time.Minute); !cond(); time.Sleep(time.Second) {
		if time.Now().After(limit) {
			c.t.Fatalf("timed out until %s", what)
		}
	}
}

func (c *testCell) hasHalf() bool { return c.record().SlotCount() == wire.Slots/2 }

func (c *testCell) reportApps(prefixes ...string) {
	c.must(&wire.Command{Kind: &wire.Command_ReportApps{ReportApps: &wire.ReportApps{Owner: c.nodes[0].owner, Prefixes: prefixes}}})
}

func TestHandoffWaitsForAnApp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 1)
		first.openSessions(8)
		first.reportApps("s")
		first.lead()
		second.lead()
		first.setState(second, wire.CellState_CELL_STATE_ACTIVE)
		time.Sleep(time.Minute)
		if n := second.record().SlotCount(); n > 0 {
			t.Errorf("the cell without an app has %d slots", n)
		}
		second.reportApps("s")
		first.await("the cells are balanced", second.hasHalf)
	})
}

func TestHandoffWaitsForDisks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 1)
		first.openSessions(64)
		second.takenBytes.Store(1<<40 - 1)
		first.lead()
		second.lead()
		first.setState(second, wire.CellState_CELL_STATE_ACTIVE)
		time.Sleep(time.Minute)
		if second.record().SlotCount() >= wire.Slots/2 {
			t.Error("the cell without space has its share of the slots")
		}
		second.takenBytes.Store(0)
		first.await("the cells are balanced", second.hasHalf)
	})
}

// A session that no node can read has no owner, who could consent to its move.
func TestHandoffOfAnUnreadableSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 1)
		register := func(version uint32) {
			n := first.nodes[0]
			first.must(
				&wire.Command{
					Kind: &wire.Command_FenceWorker{FenceWorker: &wire.FenceWorker{Id: n.owner.Worker, Incarnation: n.owner.Incarnation}},
				},
			)
			res := first.must(&wire.Command{Kind: &wire.Command_RegisterWorker{RegisterWorker: &wire.RegisterWorker{
				Id:           n.owner.Worker,
				Name:         n.owner.Worker,
				Nonce:        []byte{byte(version)},
				Predecessor:  n.owner.Incarnation,
				StateVersion: version,
				Endpoint:     &wire.Endpoint{Host: n.owner.Worker, UserPort: 1, MgmtPort: 2},
			}}})
			n.owner = &wire.Owner{Worker: n.owner.Worker, Incarnation: res.GetEpoch()}
		}
		register(2)
		ids := first.openSessions(8)
		register(1)
		id := ids[slices.IndexFunc(ids, func(id string) bool { return wire.SlotOf(id) >= wire.Slots/2 })]
		first.lead()
		second.lead()
		first.setState(second, wire.CellState_CELL_STATE_ACTIVE)
		first.await("the cells are balanced", second.hasHalf)
		second.View(func(st *state.Reader) {
			if sum, _ := st.Session(id); sum.StateVersion != 2 || sum.Valid {
				t.Errorf("the session has arrived as %+v", sum)
			}
		})
	})
}

func TestLeavingCellWaitsForTasks(t *testing.T) {
	const grace = 12 * time.Minute
	for name, finishes := range map[string]bool{"the task finishes": true, "the grace passes": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first, second := newCells(t, 1)
				var hasFinished atomic.Bool
				second.tasks = Tasks{Grace: grace, Running: func(context.Context) int {
					if hasFinished.Load() {
						return 0
					}
					return 1
				}}
				first.lead()
				second.lead()
				first.setState(second, wire.CellState_CELL_STATE_ACTIVE)
				first.await("the cells are balanced", second.hasHalf)
				first.setState(second, wire.CellState_CELL_STATE_LEAVING)
				time.Sleep(grace / 4)
				if second.record().GetRetired() {
					t.Fatal("the cell has retired while a task runs")
				}
				hasFinished.Store(finishes)
				if !finishes {
					time.Sleep(grace / 2)
				}
				first.await("the cell has retired", func() bool { return second.record().GetRetired() })
			})
		})
	}
}
