package sim

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/rig"
)

// openCrowd opens sessions at m, enough for a batch to each other node. Each has counted to 1.
func (s *stage) openCrowd(m *machine) (sessions []*baton.Session) {
	for i := range 8 * len(s.machines) {
		sessions = append(sessions, s.openAt(fmt.Sprint("s-", i), m, time.Hour))
	}
	return sessions
}

// keepCounting bumps and reads each session of a crowd until the returned function is called. Each result must be the
// next number, so no write is lost or repeated, and no read is stale.
func (s *stage) keepCounting(sessions []*baton.Session) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	for i, session := range sessions {
		done.Go(func() {
			for n := 2; ctx.Err() == nil; n++ {
				time.Sleep(time.Duration(n*n*(5+i)) * time.Millisecond) // most calls come early, when the sessions move
				reply, err := session.Call(s.c.within(patience), "bump", nil)
				if want := strconv.Itoa(n); err != nil || string(reply.Payload) != want {
					s.t.Errorf("%s counts %q, want %s: %v", session.ID(), reply.Payload, want, err)
					return
				}
				s.expectCount(session, strconv.Itoa(n))
			}
		})
	}
	return func() {
		cancel()
		done.Wait()
	}
}

// listBatches returns the migrations that are batches.
func (s *stage) listBatches() (batches []admin.MigrationInfo) {
	list, err := s.admin.Migrations(s.c.within(patience), 0)
	rig.Must(s.t, err)
	for _, m := range list {
		if m.Sessions > 0 {
			batches = append(batches, m)
		}
	}
	return batches
}

// TestDrainInBatches: sessions whose clients keep calling move in batches, without a new attachment.
func TestDrainInBatches(t *testing.T) {
	scene(t, func(s *stage) {
		m := s.followers()[0]
		sessions := s.openCrowd(m)
		stop := s.keepCounting(sessions)
		r, err := s.admin.Drain(s.c.within(patience), m.name, admin.DrainOptions{}, nil)
		stop()
		if err != nil || r.State != "done" || r.Moved != len(sessions) || r.Lost+r.Duplicated > 0 {
			t.Errorf("%+v, %v", r, err)
		}
		batched := 0
		for _, batch := range s.listBatches() {
			batched += int(batch.Sessions)
		}
		if batched < len(sessions)/2 {
			t.Errorf("%d of %d sessions have moved in batches", batched, len(sessions))
		}
	})
}

// TestCrashDuringBatches: the source, a target or the leader crashes or is cut off in some step of a batch. Each batch
// ends (P6), and each session has one owner and all its writes (H10).
func TestCrashDuringBatches(t *testing.T) {
	for i, f := range []batchFault{
		{"source", "Preparing", false},
		{"source", "CapturingState", true},
		{"target", "CapturingState", false},
		{"target", "CapturingState", true},
		{"leader", "CapturingState", false},
	} {
		t.Run(fmt.Sprintf("%+v", f), func(t *testing.T) {
			sceneWith(t, uint64(1+i), grades["whole"], nil, func(s *stage) { s.crashDuringBatch(f) })
		})
	}
}

// batchFault says which node fails in which step of a batch.
type batchFault struct {
	victim, step string
	isCutOff     bool // otherwise it crashes
}

func (s *stage) crashDuringBatch(f batchFault) {
	const outage = 3 * time.Second
	source, leader := s.followers()[0], s.leader()
	sessions := s.openCrowd(source)
	stop := s.keepCounting(sessions)
	_, err := s.admin.StartDrain(s.c.within(patience), source.name, admin.DrainOptions{})
	rig.Must(s.t, err)
	m := map[string]*machine{"source": source, "target": s.awaitBatchIn(f.step), "leader": leader}[f.victim]
	if f.isCutOff {
		s.isolate(m)
		time.Sleep(outage)
		s.net.heal()
	} else {
		m.stop(false)
		time.Sleep(outage)
		m.boot()
	}
	time.Sleep(time.Second)
	stop()
	s.await(patience, "the batches have ended", func() error {
		for _, batch := range s.listBatches() {
			if batch.State != "Completed" && batch.State != "Aborted" {
				return fmt.Errorf("%+v", batch)
			}
		}
		return nil
	})
	s.healthy()
	if v, err := s.admin.Verify(s.c.within(patience)); err != nil || !v.OK {
		s.t.Errorf("verify: %+v, %v", v, err)
	}
}

// awaitBatchIn returns the target of the first batch that is seen in a step.
func (s *stage) awaitBatchIn(step string) *machine {
	for range 2000 {
		for _, batch := range s.listBatches() {
			if batch.State == step {
				return s.named(batch.To)
			}
		}
		time.Sleep(100 * time.Microsecond)
	}
	s.t.Fatalf("no batch was seen in the step %s", step)
	return nil
}
