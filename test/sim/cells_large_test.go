package sim

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/archive"
	"github.com/baton-cluster/baton/test/rig"
)

// D8: a session moves to another cell although its writer is faster than the copy, and although the source's leader
// crashes during the copy. Only its last changes are sent after the pivot.
func TestLargeSessionOutrunsItsCopy(t *testing.T) {
	const entryBytes, entries = 32 << 10, 80
	sceneWith(t, 1, lightLAN, func(_ *world, mux *handlers.Mux) { archive.Register(mux) }, func(s *stage) {
		session := s.openInSlot("large", wire.Slots-1)
		w := archive.NewWriter(session)
		for w.Entries() < entries {
			rig.Must(t, w.Add(s.c.within(patience), entryBytes))
		}
		s.startAll(s.planCell("b"))
		(&handoffNemesis{w: s.world}).delayBetweenCells(20 * time.Millisecond)

		var pieces, late atomic.Int64
		var pivoted atomic.Bool
		s.onCommit(func(m *machine, command, _ string) {
			switch {
			case command == "copy_items" && pieces.Add(1) == 5:
				s.spawn(func() {
					m.stop(true)
					time.Sleep(2 * time.Second)
					m.boot()
				})
			case command == "pivot":
				pivoted.Store(true)
			case command == "import_sessions" && pivoted.Load():
				late.Add(1)
			}
		})
		var settled atomic.Bool
		var writer sync.WaitGroup
		writer.Go(func() {
			for ; !settled.Load() && !pivoted.Load(); time.Sleep(5 * time.Millisecond) {
				if pieces.Load() == 0 {
					continue
				}
				if err := w.Add(s.c.within(patience), entryBytes); err != nil {
					s.violation("%v", err)
					return
				}
			}
		})
		defer writer.Wait()
		defer settled.Store(true)
		s.changeCells("balance", s.admin.BalanceCells)
		settled.Store(true)
		writer.Wait()
		rig.Must(t, w.Add(s.c.within(patience), entryBytes))
		rig.Must(t, w.Check(s.c.within(patience)))
		t.Logf("%d entries, %d pieces, %d imports after the pivot", w.Entries(), pieces.Load(), late.Load())
		if s.cellOf(session.ID()) != "b" || pieces.Load() < 10 || late.Load() > 12 {
			t.Error("the copy has not sent the items ahead")
		}
	})
}
