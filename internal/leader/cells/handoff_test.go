package cells

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/lab/memlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// TestHandoff balances two cells while each log has a fault. Afterwards each session is in the home of its slot, and
// nowhere else.
func TestHandoff(t *testing.T) {
	for name, tc := range map[string]struct {
		fault     func() memlog.Fault
		newLeader bool // the source gets a new leader every 300 ms
	}{
		"no fault":     {fault: func() memlog.Fault { return memlog.Delay(0) }},
		"lost results": {fault: func() memlog.Fault { return memlog.LoseResults }},
		"refusals":     {fault: func() memlog.Fault { return everyNth(5, memlog.Refuse(wire.Code_OVERLOADED)) }},
		"late copies":  {fault: func() memlog.Fault { return everyNth(5, memlog.Delay(attemptTimeout+time.Second)) }},
		"new leaders":  {fault: func() memlog.Fault { return memlog.Delay(40 * time.Millisecond) }, newLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first, second := newCells(t, 1)
				ids := first.openSessions(64)
				first.Inject(memlog.Any, tc.fault())
				second.Inject(memlog.Any, tc.fault())
				second.lead()
				stop := first.lead()
				first.must(&wire.Command{Kind: &wire.Command_SetCellState{SetCellState: &wire.SetCellState{Cell: second.id, State: wire.CellState_CELL_STATE_ACTIVE}}})
				for second.record().SlotCount() < wire.Slots/2 || first.record().GetOutgoing() != nil {
					if time.Sleep(300 * time.Millisecond); time.Since(first.began) > 10*time.Minute {
						t.Fatalf("the cells are not balanced: %v and %v", first.record(), second.record())
					}
					if tc.newLeader {
						stop()
						stop = first.lead()
					}
				}
				if got := first.record().SlotCount(); got != wire.Slots/2 {
					t.Errorf("the first cell has %d slots", got)
				}
				for _, id := range ids {
					if stays := wire.SlotOf(id) < wire.Slots/2; first.has(id) != stays || second.has(id) == stays {
						t.Errorf("%s of slot %d: in the first cell %t, in the second %t", id, wire.SlotOf(id), first.has(id), second.has(id))
					}
				}
			})
		})
	}
}

func everyNth(n int64, fault memlog.Fault) memlog.Fault {
	var count atomic.Int64
	return func(p *memlog.Proposal) {
		if count.Add(1)%n == 0 {
			fault(p)
		}
	}
}

func (c *testCell) openSessions(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint("s", i))
		c.must(&wire.Command{Kind: &wire.Command_Open{Open: &wire.OpenSession{
			Session: ids[i], Nonce: make([]byte, wire.IDBytes), SecretHash: make([]byte, 32), TtlUs: uint64(time.Hour.Microseconds()),
			Owner: c.nodes[0].owner, DeadlineUs: c.timeUS() + 1e6,
		}}})
	}
	return ids
}

func (c *testCell) has(session string) (found bool) {
	c.View(func(st *store.Reader) { _, found = st.Session(session) })
	return found
}

// A cell fails its first exchange while it forms. Once it has got slots, Opens wait for it again (C11).
func TestNewCellIsAwaitedAfterAHandoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 1)
		first.must(&wire.Command{Kind: &wire.Command_SetCellState{SetCellState: &wire.SetCellState{Cell: second.id, State: wire.CellState_CELL_STATE_ACTIVE}}})
		first.lead()
		synctest.Wait()
		second.lead()
		time.Sleep(compareEvery / 2)
		first.must(&wire.Command{Kind: &wire.Command_PauseHandoffs{PauseHandoffs: &wire.PauseHandoffs{Paused: true}}})
		version := first.record().GetVersion()
		first.nodes[0].AwaitAnnounced(t.Context(), version)
		var known uint64
		second.View(func(st *store.Reader) { known = st.Cells().Record(first.id).GetVersion() })
		if second.record().SlotCount() == 0 || known < version {
			t.Errorf("the second cell has %d slots, and version %d of the first cell's record instead of %d", second.record().SlotCount(), known, version)
		}
	})
}
