package sim

import (
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/test/rig"
)

// TestNoFalseAlarm counts the elections and fences of a cluster under load, in trouble that neither would end.
func TestNoFalseAlarm(t *testing.T) {
	if testing.Short() {
		t.Skip("make sim-scenes runs it")
	}
	for _, c := range []struct {
		name, profile string
		endure        func(*stage)
		// Random loss now and then looks like a lost machine, and lets a lease expire.
		electionsMax, fencesMax uint64
		// P11 has no time for a cluster without one good link, where TCP's backoff alone can exceed callTime.
		writeTimeout time.Duration
	}{
		{"rough", "lan", (*stage).endureRoughRun, 2, 2, callTime},
		{"overload", "lan", (*stage).endureOverload, 0, 0, callTime},
		{"snapshot", "lan", (*stage).endureSnapshotTransfer, 0, 0, callTime},
		{"loss10", "lan", func(s *stage) { s.endureEqualLoss(0.1) }, 8, 8, patience},
		{"loss20", "lan", func(s *stage) { s.endureEqualLoss(0.2) }, 8, 48, patience},
		{"far-leader", "wan", func(s *stage) { s.endureDistance(s.leader()) }, 0, 0, callTime},
		{"far-follower", "wan", func(s *stage) { s.endureDistance(s.followers()[0]) }, 0, 0, callTime},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := lightLAN
			g.profiles = []string{c.profile}
			gradedSceneOfVoters(t, g, 3, func(s *stage) {
				for _, wit := range s.placedServiceProbe().witnesses {
					defer s.keepWriting(wit.session, 500*time.Millisecond, c.writeTimeout)()
				}
				time.Sleep(5 * time.Second) // the workers are no longer new
				before := s.status()
				c.endure(s)
				s.net.heal()
				s.slowDownAll(0)
				s.healthy()
				after := s.status()
				elections, fences := after.Term-before.Term, after.Detection.Fences-before.Detection.Fences
				t.Logf("%d elections, %d fences", elections, fences)
				if elections > c.electionsMax || fences > c.fencesMax {
					s.t.Errorf("want at most %d elections and %d fences", c.electionsMax, c.fencesMax)
				}
			})
		})
	}
}

func (w *world) slowDownAll(syncs time.Duration) {
	for _, m := range w.machines {
		m.disk.slowDown(syncs)
	}
}

func (w *world) shapeAllNodes(change func(*link)) {
	for _, m := range w.machines {
		w.shapeAround(m, change, keepLink)
	}
}

// endureRoughRun has the disks and links of the benchmark "rough" in test/bench/lost. Its stalls are shorter, because a
// leader that hangs for longer is replaced on purpose.
func (s *stage) endureRoughRun() {
	s.slowDownAll(20 * time.Millisecond)
	for turn := range 6 {
		s.shapeAllNodes(withLoss(0.01))
		time.Sleep(10 * time.Second)
		s.shapeAround(s.machines[turn%votersCount], stall, cutLink)
		time.Sleep(500 * time.Millisecond)
		s.net.heal()
	}
}

// endureEqualLoss lasts so long that chance cannot double the counts.
func (s *stage) endureEqualLoss(share float64) {
	s.shapeAllNodes(withLoss(share))
	time.Sleep(4 * time.Minute)
}

func (s *stage) endureDistance(far *machine) {
	s.shapeAround(far, withDelay(100*time.Millisecond), withDelay(100*time.Millisecond))
	time.Sleep(time.Minute)
}

// endureOverload offers more than three times the writes that the log can commit. Processors take no virtual time, so the
// disks set the capacity.
func (s *stage) endureOverload() {
	const length, every = 10 * time.Second, 8 * time.Millisecond
	sessions := make([]*baton.Session, 32)
	for i := range sessions {
		sessions[i] = s.openAt(fmt.Sprint("loaded", i), s.machines[i%len(s.machines)], time.Hour)
	}
	s.slowDownAll(200 * time.Millisecond)
	ctx, value, offered := s.c.within(length), randomBytes(32<<10), int(length/every)
	var served atomic.Int64
	var writes sync.WaitGroup
	for i := range offered {
		writes.Go(func() {
			if _, err := sessions[i%len(sessions)].Put(ctx, fmt.Sprint(i), value); err == nil {
				served.Add(1)
			}
		})
		time.Sleep(every)
	}
	writes.Wait()
	if n := int(served.Load()); n == 0 || n > offered/3 {
		s.t.Errorf("%d of %d writes were served, so that was not the overload that the test needs", n, offered)
	}
}

// endureSnapshotTransfer adds a node, whose snapshot fills the link from the leader for some seconds.
func (s *stage) endureSnapshotTransfer() {
	const valueBytes, values, bytesPerSecond = 256 << 10, 16, 1 << 20
	leader := s.leader()
	for i := range values {
		session := s.openAt(fmt.Sprint("large", i), leader, time.Hour)
		_, err := session.Put(s.c.within(patience), "k", randomBytes(valueBytes))
		rig.Must(s.t, err)
	}
	newNemesis(s.world, nil).erase()() // an erasure trims the log
	time.Sleep(15 * time.Second)
	joiner := &machine{w: s.world, name: "n5", ip: "127.0.1.5"}
	s.addMachine(joiner)
	s.net.shape(leader.ip, joiner.ip, func(l *link) { l.bytesPerSecond = bytesPerSecond })
	joiner.boot()
	s.healthy()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.faults["snapshot-received"] == 0 {
		s.t.Error("no snapshot was sent")
	}
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}
