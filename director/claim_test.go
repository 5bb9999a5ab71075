package director

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// A restarted worker gets its former incarnation fenced although gossip reports the
// worker alive, even on the director's own node. A claim for another incarnation has no
// effect, and a claim expires unless it is repeated.
func TestClaimedIncarnationIsFenced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2", "n3")
		d, end := w.director()
		defer end()
		fenced := func(id string) bool { return w.worker(id).GetState() == wire.WorkerState_WORKER_STATE_FENCED }
		d.ReportRestart("n3", w.owner("n3").GetIncarnation()+1)
		d.ReportRestart("n9", 1)
		w.quiet()
		time.Sleep(2 * claimTime)
		for _, id := range []string{"n1", "n2", "n3"} {
			if fenced(id) {
				t.Errorf("%s is fenced, and no new start claimed it", id)
			}
		}
		for _, id := range []string{"n1", "n2"} {
			w.renews(id, false) // its process has ended
			for range 20 {
				d.ReportRestart(id, w.owner(id).GetIncarnation())
				time.Sleep(200 * time.Millisecond)
			}
			if !fenced(id) {
				t.Errorf("%s is claimed and not fenced", id)
			}
		}
		w.renews("n2", true)
		w.register("n2") // the successor: the claim was not of it
		time.Sleep(2 * claimTime)
		if fenced("n2") {
			t.Error("the successor is fenced")
		}
	})
}
