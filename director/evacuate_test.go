package director

import (
	"context"
	"fmt"
	"maps"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
)

func (w *world) reportApps(worker string, prefixes ...string) {
	w.t.Helper()
	w.must(&wire.Command{Kind: &wire.Command_ReportApps{ReportApps: &wire.ReportApps{Owner: w.owner(worker), Prefixes: prefixes}}})
}

// appWorld has 20 sessions of an app on n1, of which half are idle, and one session without an app. The app is connected to the given workers.
func appWorld(t *testing.T, connected ...string) *world {
	w := newWorld(t, "n1", "n2", "n3")
	for i := range 20 {
		w.open(fmt.Sprint("cart:", i), "n1", i%2 == 0)
	}
	w.open("plain", "n1", false)
	w.idle = func(id string) bool { return len(w.clients(id)) == 0 }
	for _, id := range connected {
		w.reportApps(id, "cart:")
	}
	return w
}

func (w *world) wantCarts(worker string) {
	w.t.Helper()
	for i := range 20 {
		if row := w.row(fmt.Sprint("cart:", i)); row.GetOwner().GetWorker() != worker {
			w.t.Fatalf("%s is on %s, want %s", row.GetId(), row.GetOwner().GetWorker(), worker)
		}
	}
}

// TestSessionsGoWhereTheirAppIs: n2 has no app, and gets none of its sessions.
func TestSessionsGoWhereTheirAppIs(t *testing.T) {
	for name, cause := range map[string]func(*world){
		"failover": func(w *world) { w.must(fenceCommand(w, "n1")) },
		"drain":    func(w *world) { w.startDrain("n1") },
		"lost app": func(w *world) { w.reportApps("n1") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := appWorld(t, "n1", "n3")
				_, end := w.director()
				defer end()
				cause(w)
				time.Sleep(2 * AppGrace)
				w.quiet()
				w.wantCarts("n3")
				if stays := w.row("plain").GetOwner().GetWorker() == "n1"; stays != (name == "lost app") {
					t.Errorf("the session without an app has stayed: %t", stays)
				}
			})
		})
	}
}

// P11: the clients may have lost the node for the same reason as the app.
func TestEvacuationWaitsForNoClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := appWorld(t)
		w.open("basket:1", "n1", false) // its batch of idle sessions is due together with that of the carts
		w.reportApps("n1", "basket:", "cart:")
		w.reportApps("n3", "basket:", "cart:")
		w.set("warm", hang)
		_, end := w.director()
		defer end()
		w.reportApps("n1")
		time.Sleep(AppGrace + 3*evacuateEvery)
		w.wantCarts("n3")
		if owner := w.row("basket:1").GetOwner().GetWorker(); owner != "n3" {
			t.Errorf("the basket is on %s", owner)
		}
	})
}

// P11: a move that is under way may wait for minutes, for clients that have lost the node together with the app.
func TestEvacuationWaitsForNoOtherMove(t *testing.T) {
	migrateTo := func(session, target string) func(*world, *Director) {
		return func(w *world, d *Director) {
			req := request(session, target)
			req.Deadline = migrate.DeadlineMax
			w.wg.Go(func() {
				if _, err := d.Migrate(context.Background(), req); wire.CodeOf(err) != wire.Code_NO_APP {
					w.t.Errorf("the operator's move has ended with %v", err)
				}
			})
		}
	}
	for name, begin := range map[string]func(*world, *Director){
		"drain": func(w *world, _ *Director) { w.startDrain("n1") },
		"batch": func(w *world, _ *Director) {
			w.batchable = func(string) bool { return true }
			w.set("invite", hang)
			w.startDrain("n1")
		},
		"operator":           migrateTo("cart:0", "n3"),
		"target without app": migrateTo("cart:0", "n2"),
		"idle session": func(w *world, d *Director) {
			w.set("invite", hang)
			migrateTo("cart:1", "n3")(w, d)
		},
		"deferred": func(w *world, d *Director) {
			w.say = func(_ string, o *wire.MoveOffer) Confirmation {
				if o.GetReason() == wire.Reason_REASON_ADMIN_REQUEST {
					return Defer("busy", time.Minute)
				}
				return Accept()
			}
			migrateTo("cart:0", "n3")(w, d)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := appWorld(t, "n1", "n2", "n3")
				w.set("warm", hang)
				d, end := w.director()
				defer end()
				begin(w, d)
				time.Sleep(time.Second)
				w.reportApps("n1")
				w.reportApps("n2")
				time.Sleep(AppGrace + 3*evacuateEvery)
				w.wantCarts("n3")
			})
		})
	}
}

// A transfer waits for no client, so the evacuation lets it end. It then moves the session only if the target lacks the app.
func TestEvacuationFollowsATransfer(t *testing.T) {
	for want, connected := range map[string][]string{"n2": {"cart:"}, "n3": nil} {
		synctest.Test(t, func(t *testing.T) {
			w := appWorld(t, "n1", "n2", "n3")
			var sends atomic.Int32
			w.set("send", func(context.Context) error {
				if sends.Add(1) == 1 {
					time.Sleep(AppGrace + 4*evacuateEvery)
				}
				return nil
			})
			d, end := w.director()
			defer end()
			w.wg.Go(func() {
				if _, err := d.Migrate(t.Context(), request("cart:0", "n2")); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(evacuateEvery)
			w.reportApps("n1")
			w.reportApps("n2", connected...)
			time.Sleep(AppGrace + 5*evacuateEvery)
			if owner := w.row("cart:0").GetOwner().GetWorker(); owner != want {
				t.Errorf("the session is on %s, want %s", owner, want)
			}
		})
	}
}

func TestSlowEvacuationDelaysNoOtherType(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := appWorld(t)
		w.open("basket:1", "n1", true)
		w.reportApps("n1", "basket:", "cart:")
		w.reportApps("n3", "basket:", "cart:")
		var prepares atomic.Int32
		w.set("prepare", func(ctx context.Context) error {
			if prepares.Add(1) == 1 {
				return hang(ctx)
			}
			return nil
		})
		_, end := w.director()
		defer end()

		// The basket loses its app first, so its move is the one that hangs.
		w.reportApps("n1", "cart:")
		time.Sleep(2 * evacuateEvery)
		w.reportApps("n1")
		time.Sleep(AppGrace + 3*evacuateEvery)
		w.wantCarts("n3")
		if active := w.active(); len(active) != 1 || active[0].GetSession() != "basket:1" {
			t.Errorf("the moves under way are %v, want that of the basket", active)
		}
	})
}

func TestNoMoveTakesASessionFromItsApp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := appWorld(t, "n1")
		d, end := w.director()
		defer end()
		for _, target := range []string{"n2", ""} {
			if _, err := d.Migrate(t.Context(), request("cart:0", target)); wire.CodeOf(err) != wire.Code_NO_APP {
				t.Errorf("a move to %q: %v", target, err)
			}
		}
		w.over(w.startRebalance(d.PlanRebalance(RebalanceOptions{})).GetId())
		drain := w.startDrain("n1")
		time.Sleep(2 * AppGrace)
		w.wantCarts("n1")
		w.reportApps("n2", "cart:")
		if j := w.over(drain.GetId()); j.GetState() != jobDone {
			t.Errorf("the drain has ended: %v", j)
		}
		w.wantCarts("n2")
	})
}

// TestDeployOfAnAppMovesNothing: the app leaves the nodes one by one, is away for long, and returns in another order.
func TestDeployOfAnAppMovesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := appWorld(t, "n1", "n2", "n3")
		_, end := w.director()
		defer end()
		before := maps.Clone(w.owned())
		for _, id := range []string{"n1", "n2", "n3"} {
			w.reportApps(id)
			time.Sleep(AppGrace / 3)
		}
		time.Sleep(time.Minute)
		for _, id := range []string{"n3", "n2", "n1"} {
			w.reportApps(id, "cart:")
			time.Sleep(AppGrace / 3)
		}
		time.Sleep(time.Minute)
		if after := w.owned(); !maps.Equal(before, after) {
			t.Errorf("the owners were %v, and are %v", before, after)
		}
	})
}
