package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/bank"
	"github.com/baton-cluster/baton/test/rig"
)

// openBank starts accounts that exchange messages and run tasks and failing alarms, and returns their ids.
func (w *world) openBank(c *client, accounts int, period time.Duration) (*bank.Bank, []string) {
	b, err := bank.Open(c.within(time.Minute), c.c, bank.Plan{Prefix: "account-", Accounts: accounts, Period: period})
	rig.Must(w.t, err)
	var ids []string
	for i := range accounts {
		ids = append(ids, b.ID(i))
	}
	return b, ids
}

// settleBank checks in a healed cluster that every coin has come back once.
func (w *world) settleBank(b *bank.Bank) bank.Counts {
	c := w.newClient(len(w.clients))
	counts, err := b.Settle(c.within(2*time.Minute), c.c)
	if err != nil {
		w.violation("bank: %v", err)
	}
	return counts
}

// TestBankThroughFaults: 100 sessions pass coins to each other through kills, partitions and moves.
func TestBankThroughFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("TestSim has a smaller bank; make sim-scenes runs this one")
	}
	sceneOf(t, grades["light"], func(s *stage) {
		b, ids := s.openBank(s.c, 100, 3*time.Second)
		ctx, stop := context.WithCancel(context.Background())
		var movers sync.WaitGroup
		for i := range uint64(8) {
			s.move(ctx, ids, rand.New(rand.NewPCG(1, i)), &movers)
		}
		for _, pick := range []func() *machine{s.leader, func() *machine { return s.followers()[0] }} {
			m := pick()
			m.stop(true)
			time.Sleep(3 * time.Second)
			m.boot()
			s.healthy()
			s.isolate(pick())
			time.Sleep(5 * time.Second)
			s.net.heal()
			s.healthy()
		}
		stop()
		movers.Wait()
		// Lose the last tasks, which no later task replaces.
		rig.Must(t, b.Stop(s.other.within(time.Minute), s.other.c))
		for _, m := range s.machines {
			m.stop(true)
		}
		for _, m := range s.machines {
			m.boot()
		}
		s.healthy()
		n := s.settleBank(b)
		t.Logf("%+v, %d moves", n, s.faults["moved"])
		if min(n.Received, n.Returned, n.Results, n.Cancelled, n.Retried, s.faults["moved"]) == 0 {
			t.Error("the run has left out a kind of work")
		}
	})
}

// TestRecurringAlarmsThroughRestartOfAllNodes: every schedule of 300 continues.
func TestRecurringAlarmsThroughRestartOfAllNodes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes minutes")
	}
	sceneOf(t, grades["light"], func(s *stage) {
		const period = 5 * time.Second
		b, _ := s.openBank(s.c, 300, period)
		for _, told := range []bool{true, false} {
			time.Sleep(period / 2)
			before, err := b.Ticks(s.other.within(time.Minute), s.other.c)
			rig.Must(t, err)
			for _, m := range s.machines {
				m.stop(told)
			}
			time.Sleep(period)
			for _, m := range s.machines {
				m.boot()
			}
			s.healthy()
			time.Sleep(3 * period) // no client activates the sessions
			after, err := b.Ticks(s.other.within(time.Minute), s.other.c)
			rig.Must(t, err)
			for i := range after {
				after[i] -= before[i]
			}
			if slices.Min(after) < 2 {
				t.Errorf("runs of each alarm since the restart: %v", after)
			}
		}
		t.Logf("%+v", s.settleBank(b))
	})
}
