package worker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
)

// An owner that is cut off still has its lease, but can renew no TTL.
func TestQueryWaitsForAnOverdueRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := newQuietWorld(t)
		pass := func(d time.Duration) {
			w.log.pass(d)
			w.log.Commit(&wire.Command{Kind: &wire.Command_Tick{Tick: &wire.Tick{}}})
		}
		heal := w.log.Inject(memlog.Any, func(p *memlog.Proposal) { p.Fail(wire.Code_UNAVAILABLE) })
		w.expectAtA(wire.Code_OK, "1")
		pass(wire.TTLDefault / 10)
		w.expectAtA(wire.Code_RETRY)

		heal()
		w.clock.run(renewalPause)
		before := w.row("s").GetExpiresUs()
		w.expectAtA(wire.Code_OK, "1")
		if w.row("s").GetExpiresUs() <= before {
			t.Error("the query has its answer before its renewal")
		}
	})
}
