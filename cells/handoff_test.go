package cells

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	_ "unsafe" // for go:linkname

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/store/state"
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
				first.must(
					&wire.Command{
						Kind: &wire.Command_SetCellState{
							SetCellState: &wire.SetCellState{Cell: second.id, State: wire.CellState_CELL_STATE_ACTIVE},
						},
					},
				)
				for second.record().SlotCount() < wire.Slots/2 || first.record().GetOutgoing() != nil {
					time.Sleep(300 * time.Millisecond)
					if time.Since(first.began) > 10*time.Minute {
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
						t.Errorf(
							"%s of slot %d: in the first cell %t, in the second %t",
							id,
							wire.SlotOf(id),
							first.has(id),
							second.has(id),
						)
					}
				}
			})
		})
	}
}

// stateBytesMax is the store's limit, which its API does not let anyone change.
//
//go:linkname stateBytesMax github.com/baton-cluster/baton/store.stateBytesMax
var stateBytesMax int

// A session that is larger than any proposal travels in pages.
func TestHandoffOfALargeSession(t *testing.T) {
	defer func(former int) { stateBytesMax = former }(stateBytesMax)
	stateBytesMax = 16 << 20
	synctest.Test(t, func(t *testing.T) {
		const keys, keysInWrite = 100_000, 5000
		first, second := newCells(t, 1)
		ids := first.openSessions(8)
		id := ids[slices.IndexFunc(ids, func(id string) bool { return wire.SlotOf(id) >= wire.Slots/2 })]
		var want []*wire.Change
		for i := range keys {
			want = append(want, &wire.Change{Key: fmt.Sprintf("key%06d", i), Value: fmt.Appendf(nil, "%050d", i)})
		}
		for changes := range slices.Chunk(want, keysInWrite) {
			w := &wire.Write{Session: id, Changes: changes, Origin: &wire.Write_Hook{Hook: &wire.HookOrigin{}}}
			first.View(func(st *state.Reader) {
				sum, _ := st.Session(id)
				w.Epoch, w.Owner, w.Seen = sum.Epoch, sum.Owner, sum.Change
			})
			first.must(&wire.Command{Kind: &wire.Command_Write{Write: w}})
		}
		second.Inject(memlog.Any, func(p *memlog.Proposal) {
			if size := proto.Size(&wire.Entry{Commands: p.Commands}); size > 4<<20 {
				t.Errorf("a proposal has %d bytes", size)
			}
		})
		second.lead()
		first.lead()
		first.must(
			&wire.Command{
				Kind: &wire.Command_SetCellState{
					SetCellState: &wire.SetCellState{Cell: second.id, State: wire.CellState_CELL_STATE_ACTIVE},
				},
			},
		)
		for !second.has(id) {
			time.Sleep(time.Second)
			if time.Since(first.began) > 10*time.Minute {
				t.Fatal("the session has not arrived")
			}
		}
		second.View(func(st *state.Reader) {
			isSame := func(a, b *wire.Change) bool { return a.Key == b.Key && bytes.Equal(a.Value, b.Value) }
			if got := st.Row(id).GetState(); !slices.EqualFunc(got, want, isSame) {
				t.Errorf("the session has arrived with %d keys, or with other values", len(got))
			}
		})
	})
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
	c.View(func(st *state.Reader) { _, found = st.Session(session) })
	return found
}

// A cell fails its first exchange while it forms. Once it has got slots, Opens wait for it again (C11).
func TestNewCellIsAwaitedAfterAHandoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 1)
		first.must(
			&wire.Command{
				Kind: &wire.Command_SetCellState{
					SetCellState: &wire.SetCellState{Cell: second.id, State: wire.CellState_CELL_STATE_ACTIVE},
				},
			},
		)
		first.lead()
		synctest.Wait()
		second.lead()
		time.Sleep(compareEvery / 2)
		first.must(&wire.Command{Kind: &wire.Command_PauseHandoffs{PauseHandoffs: &wire.PauseHandoffs{Paused: true}}})
		version := first.record().GetVersion()
		first.nodes[0].AwaitAnnounced(t.Context(), version)
		var known uint64
		second.View(func(st *state.Reader) { known = st.Cells().Record(first.id).GetVersion() })
		if second.record().SlotCount() == 0 || known < version {
			t.Errorf(
				"the second cell has %d slots, and version %d of the first cell's record instead of %d",
				second.record().SlotCount(),
				known,
				version,
			)
		}
	})
}

// A recovering source has no count of parcels, and its sessions are lost if their slots leave without them.
func TestRecoveryCompletesNoHandoffThatLacksASession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := newCells(t, 1)
		first.openSessions(1) // which has no parcel to send
		h := &wire.Handoff{Generation: 1, Source: first.id, Target: second.id, Count: wire.Slots}
		second.must(&wire.Command{Kind: &wire.Command_ExpectSlots{ExpectSlots: &wire.ExpectSlots{Handoff: h}}})
		NewLeader(second.nodes[0].Client, idleMover{second}, Tasks{})
		err := NewLeader(first.nodes[0].Client, idleMover{first}, Tasks{}).reconciler.completeHandoff(t.Context(), h)
		if slots := second.record().SlotCount(); wire.CodeOf(err) != wire.Code_RETRY || slots != 0 {
			t.Errorf("error %v, and the target has %d slots", err, slots)
		}
	})
}
