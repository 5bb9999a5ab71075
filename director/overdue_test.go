package director

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/probe"
)

const shortLease = 250 * time.Millisecond

// machines is what the probes of a director find.
type machines struct {
	finding atomic.Uint32
	probes  atomic.Int32
}

// withShortLease runs a test with a director that has probes, when the workers are no longer new.
func withShortLease(t *testing.T, finding probe.Finding, test func(*testing.T, *world, *Director, *machines)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2", "n3")
		w.lease = shortLease
		w.must(&wire.Command{Kind: &wire.Command_SetLease{SetLease: &wire.SetLease{LeaseUs: uint64(shortLease.Microseconds())}}})
		m := &machines{}
		m.finding.Store(uint32(finding))
		d, end := w.director(func(cfg *DirectorConfig) {
			cfg.Probe = func(context.Context, *wire.WorkerRow) probe.Finding {
				m.probes.Add(1)
				time.Sleep(100 * time.Millisecond)
				return probe.Finding(m.finding.Load())
			}
		})
		defer end()
		time.Sleep(10*time.Second + 30*time.Millisecond)
		test(t, w, d, m)
	})
}

// Silence replaces the wait for other evidence, but not the wait for the promises.
func TestSilentMachineIsFencedWhenItsPromisesExpire(t *testing.T) {
	withShortLease(t, probe.Silent, func(t *testing.T, w *world, d *Director, _ *machines) {
		w.renews("n2", false)
		time.Sleep(shortLease - time.Millisecond)
		if why := d.DetectionStatus().Suspects["n2"]; why != reasonSilent || w.withdrawals() > 0 || w.fenced("n2") {
			t.Fatalf("while promises run: suspected for %q, %d withdrawals, fenced %v", why, w.withdrawals(), w.fenced("n2"))
		}
		time.Sleep(10 * time.Millisecond)
		if !w.fenced("n2") {
			t.Error("not fenced when the promises have expired")
		}
	})
}

// A firewall may drop new connections and pass the old ones.
func TestSilentMachineThatRenewsIsNotFenced(t *testing.T) {
	withShortLease(t, probe.Silent, func(t *testing.T, w *world, _ *Director, m *machines) {
		w.renews("n2", false)
		time.Sleep(shortLease - 5*time.Millisecond)
		w.renews("n2", true)
		time.Sleep(time.Minute)
		if m.probes.Load() == 0 || w.withdrawals() > 0 || w.fenced("n2") {
			t.Errorf("%d probes, %d withdrawals, fenced %v", m.probes.Load(), w.withdrawals(), w.fenced("n2"))
		}
	})
}

func TestStalledProcessOutlivesAShortLease(t *testing.T) {
	withShortLease(t, probe.Responds, func(t *testing.T, w *world, d *Director, m *machines) {
		w.renews("n2", false)
		time.Sleep(450 * time.Millisecond)
		if why := d.DetectionStatus().Suspects["n2"]; why != "" {
			t.Errorf("a short stall is suspected for %q", why)
		}
		m.finding.Store(uint32(probe.Silent)) // its backlog is full
		time.Sleep(time.Second)
		if m.probes.Load() != 1 || w.fenced("n2") {
			t.Errorf("%d probes, fenced %v", m.probes.Load(), w.fenced("n2"))
		}
		time.Sleep(time.Second)
		if !w.fenced("n2") {
			t.Error("a process that hangs is not fenced")
		}
	})
}

// Gossip takes a process that is paused for a second for dead.
func TestGossipDoesNotHurryWhileTheMachineResponds(t *testing.T) {
	withShortLease(t, probe.Responds, func(t *testing.T, w *world, d *Director, _ *machines) {
		w.hear("n2", false)
		time.Sleep(time.Second)
		if why := d.DetectionStatus().Suspects["n2"]; why != "dead by gossip" || w.withdrawals() > 0 {
			t.Errorf("suspected for %q, %d withdrawals", why, w.withdrawals())
		}
		time.Sleep(time.Second)
		if !w.fenced("n2") {
			t.Error("a process that hangs is not fenced")
		}
	})
}

func TestReasonNamesGossipThatFollowsMissedRenewals(t *testing.T) {
	withShortLease(t, probe.Responds, func(t *testing.T, w *world, d *Director, _ *machines) {
		w.votersChange() // no fence
		w.renews("n2", false)
		for _, want := range []string{"missed renewals", "dead by gossip"} {
			time.Sleep(time.Second)
			if why := d.DetectionStatus().Suspects["n2"]; why != want {
				t.Errorf("suspected for %q, want %q", why, want)
			}
			w.hear("n2", false)
		}
	})
}

func TestEndOfSilenceRestoresPatience(t *testing.T) {
	withShortLease(t, probe.Silent, func(t *testing.T, w *world, d *Director, m *machines) {
		w.votersChange() // no fence
		w.renews("n2", false)
		time.Sleep(2 * shortLease)
		m.finding.Store(uint32(probe.Responds))
		time.Sleep(2 * shortLease)
		r := d.cur.Load()
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.maint.suspects["n2"].gone {
			t.Error("a machine that responds again still counts as lost")
		}
	})
}
