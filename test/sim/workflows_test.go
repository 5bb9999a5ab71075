package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/test/rig"
)

// workflowScene runs a scene for each seed. Its clocks run at the true rate, so no wait may time out early at all.
func workflowScene(t *testing.T, play func(*stage)) {
	for _, seed := range parseSeeds(t, setting(envSeeds, seedDefault)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { preparedScene(t, seed, lightLAN.sleepy(), (*world).useTrueRates, play) })
	}
}

// expectCounts fails unless the workflows have done each of these things.
func (s *stage) expectCounts(counts map[string]int, kinds ...string) {
	s.t.Log(counts)
	for _, kind := range kinds {
		if counts[kind] == 0 {
			s.t.Errorf("the run has no %s", kind)
		}
	}
}

// TestWorkflowsThroughEachFault: many random workflows keep the rules through each fault, which comes together with moves.
func TestWorkflowsThroughEachFault(t *testing.T) {
	if testing.Short() {
		t.Skip("TestSim has workflows too; make search runs this test")
	}
	workflowScene(t, func(s *stage) {
		l := s.loadWorkflows(12)
		n := newNemesis(s.world, rand.New(rand.NewPCG(s.seed, 9)))
		for _, f := range n.faults {
			s.strikeDuringMoves(n, f, l.ids)
			if s.violated() {
				return
			}
		}
		s.restoreBudget()
		s.expectCounts(l.settle(s.admin), "completed", "cancelled", "answers accepted", "answers refused")
	})
}

// TestWaitsSurviveHandoffs: waiting tasks move to a new cell, whose log time is an hour behind, and back when that cell
// is removed. Their timeouts are neither early nor much later, and an answer still wakes them.
func TestWaitsSurviveHandoffs(t *testing.T) {
	const timeout, lateMax = 30 * time.Second, 2 * time.Second
	workflowScene(t, func(s *stage) {
		time.Sleep(10 * time.Second) // the leader records the wall clocks
		s.outage(time.Hour)
		s.await(patience, "jump of log time", func() error {
			if jump := s.status().TimeJump; jump.TotalUS == 0 {
				return fmt.Errorf("%+v", jump)
			}
			return nil
		})
		l := s.openWorkflows(8)
		s.startAll(s.planCell("b"))
		runs := l.startEach(func() [][]*op {
			return [][]*op{
				{{kind: opCommit}},
				{{kind: opSleep, duration: timeout}},
				{{kind: opWait, duration: timeout}},
				{{kind: opWait, duration: endless}},
				{{kind: opStep}},
			}
		})
		// during changes the cells while all tasks are in one of their waits.
		during := func(wait int, what string, change func(context.Context) error) {
			time.Sleep(timeout / 6)
			s.changeCells(what, change)
			for _, r := range runs {
				if _, hasEnded := l.model.lasted(r.ops()[wait]); hasEnded {
					t.Errorf("%v has ended before the %s", r.ops()[wait], what)
				}
			}
			for _, r := range runs {
				if lasted := s.awaitEnd(r.ops()[wait]); lasted > timeout+lateMax {
					t.Errorf("%v has timed out after %v instead of %v", r.ops()[wait], lasted, timeout)
				}
			}
		}
		during(1, "balance", s.admin.BalanceCells)
		if !slices.ContainsFunc(l.ids, func(id string) bool { return s.cellOf(id) == "b" }) {
			t.Error("no session was handed off")
		}
		during(2, "removal of b", func(ctx context.Context) error { return s.admin.RemoveCell(ctx, "b") })
		for _, m := range s.machinesOf("b") {
			m.stop(true)
		}
		s.machines = s.machinesOf("")
		if counts := l.finishEach(runs, s.admin); counts["completed"] != len(runs) {
			t.Errorf("of %d workflows: %v", len(runs), counts)
		}
	})
}

// awaitEnd waits until an op has ended, without a request to its session, and returns how long it has lasted.
func (s *stage) awaitEnd(o *op) (lasted time.Duration) {
	s.await(patience, "end of "+o.String(), func() error {
		var hasEnded bool
		if lasted, hasEnded = s.workflows.lasted(o); !hasEnded {
			return fmt.Errorf("its duration is %v", o.duration)
		}
		return nil
	})
	return lasted
}

// TestWorkflowsSurviveRestoreOfCluster: all machines are lost, and new ones start from a backup.
func TestWorkflowsSurviveRestoreOfCluster(t *testing.T) {
	workflowScene(t, func(s *stage) {
		s.restoreWorkflows(func([]string) (lose, restore func()) {
			saved := s.saveCell("")
			var added []*machine
			lose = func() { added = s.restoreCell("", saved) }
			return lose, func() {
				s.startAll(added)
				rig.Must(t, s.admin.Close())
				s.admin = s.adminOf(added...)
			}
		})
	})
}

// TestWaitsKeepTheirTimeAfterRestoreOfCluster: the hour between the backup and the restore does not count for a wait.
func TestWaitsKeepTheirTimeAfterRestoreOfCluster(t *testing.T) {
	const timeout, outage, inaccuracy = time.Minute, time.Hour, 10 * time.Second
	workflowScene(t, func(s *stage) {
		time.Sleep(10 * time.Second) // the leader records the wall clocks
		l := s.openWorkflows(4)
		runs := l.startEach(func() [][]*op { return [][]*op{{{kind: opWait, duration: timeout}}} })
		time.Sleep(timeout / 4)
		added := s.restoreCell("", s.saveCell(""))
		time.Sleep(outage)
		s.startAll(added)
		rig.Must(t, s.admin.Close())
		s.admin = s.adminOf(added...)
		for _, r := range runs {
			if lasted := s.awaitEnd(r.ops()[0]); (lasted - outage - timeout).Abs() > inaccuracy {
				t.Errorf("%v has timed out after %v instead of %v", r.ops()[0], lasted, outage+timeout)
			}
		}
		s.expectCounts(l.finishEach(runs, s.admin), "completed")
	})
}

// TestWaitsOutlastTheJumpAfterARestore: a wait that begins while the restored node is alone has its whole time.
func TestWaitsOutlastTheJumpAfterARestore(t *testing.T) {
	const timeout, inaccuracy = time.Minute, 10 * time.Second
	workflowScene(t, func(s *stage) {
		time.Sleep(10 * time.Second) // the leader records the wall clocks
		l := s.openWorkflows(4)
		runs := l.startEach(func() [][]*op {
			return [][]*op{{{kind: opSleep, duration: 20 * time.Second}}, {{kind: opWait, duration: timeout}}}
		})
		time.Sleep(10 * time.Second)
		added := s.restoreCell("", s.saveCell(""))
		time.Sleep(time.Hour)
		s.startAll(added[:1])
		for _, r := range runs {
			<-r.ops()[1].asked
		}
		time.Sleep(time.Second)
		s.startAll(added[1:])
		rig.Must(t, s.admin.Close())
		s.admin = s.adminOf(added...)
		for _, r := range runs {
			if lasted := s.awaitEnd(r.ops()[1]); (lasted - timeout).Abs() > inaccuracy {
				t.Errorf("%v has timed out after %v instead of %v", r.ops()[1], lasted, timeout)
			}
		}
		s.expectCounts(l.finishEach(runs, s.admin), "completed")
	})
}

// TestWorkflowsSurviveRestoreOfSessions: sessions are closed, and restored with their tasks.
func TestWorkflowsSurviveRestoreOfSessions(t *testing.T) {
	workflowScene(t, func(s *stage) {
		s.restoreWorkflows(func(ids []string) (func(), func()) {
			saved := map[string]*restore.Extract{}
			for _, id := range ids {
				saved[id] = s.extract(s.c.within(patience), s.admin, id)
			}
			lose := func() {
				for _, id := range ids {
					rig.Must(t, s.admin.CloseSession(s.c.within(patience), admin.SessionAct{ID: id}))
				}
			}
			return lose, func() {
				for _, id := range ids {
					rig.Must(t, restoreAs(s.c.within(patience), s.admin, saved[id], id, restore.Options{Timers: true}))
				}
			}
		})
	})
}

// restoreWorkflows takes a backup while random workflows run, and lets them go on. Then their sessions are lost and
// restored, and the workflows must end. Outcomes from before the backup stay, and later steps run again with the same
// idempotency keys. Each workflow ends with a sleep, which in some begins before the backup and outlasts the restore.
func (s *stage) restoreWorkflows(backUp func(ids []string) (lose, restore func())) {
	l := s.openWorkflows(16)
	runs := l.startEach(func() [][]*op {
		requests := drawRequests(l.rng)
		if l.rng.IntN(3) == 0 {
			requests = requests[:1]
		}
		return append(requests, []*op{{kind: opSleep, duration: 40 * time.Second}})
	})
	var stops []func()
	for i, r := range runs {
		stops = append(stops, l.newSender(l.ids[i]).answerAll(l.ctx, r))
	}
	time.Sleep(time.Second)
	rewind := l.model.mark()
	lose, restore := backUp(l.ids)
	time.Sleep(10 * time.Second)
	for _, stop := range stops {
		stop()
	}
	lose()
	time.Sleep(5 * time.Second) // the outage, in which the last attempts end
	rewind()
	restore()
	counts := l.finishEach(runs, s.admin)
	s.expectCounts(counts, "completed", "steps repeated after a restore")
}

// startEach starts one workflow in each session.
func (l *workflowLoad) startEach(plan func() [][]*op) (runs []*workflowRun) {
	for _, id := range l.ids {
		r := l.model.newRun(plan())
		l.newSender(id).start(l.ctx, r, false)
		runs = append(runs, r)
	}
	return runs
}

// finishEach answers the waits of the runs from startEach, and then is like settle.
func (l *workflowLoad) finishEach(runs []*workflowRun, a *admin.Client) map[string]int {
	for i, r := range runs {
		s := l.newSender(l.ids[i])
		l.drivers.Go(func() {
			defer s.answerAll(l.ctx, r)()
			s.finish(l.ctx)
		})
	}
	return l.settle(a)
}
