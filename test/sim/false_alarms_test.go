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
		{"slow-followers", "lan", (*stage).endureSlowFollowers, 0, 0, patience},
		{"all-disks", "lan", (*stage).endureStallOfAllDisks, 0, 0, patience},
		{"needed-snapshot", "lan", (*stage).endureSnapshotForTheQuorum, 0, 2, patience},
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

// endureSlowFollowers lets each append of both followers take longer than the leader's lease and Raft's timeouts.
func (s *stage) endureSlowFollowers() {
	for _, m := range s.followers() {
		m.disk.slowDown(4500 * time.Millisecond)
	}
	time.Sleep(30 * time.Second)
}

func (s *stage) endureStallOfAllDisks() {
	for _, m := range s.machines {
		m.disk.break_(nil, true)
	}
	time.Sleep(15 * time.Second)
	for _, m := range s.machines {
		m.disk.repair()
	}
}

// endureSnapshotForTheQuorum leaves the leader alone with a follower whose Raft is busy with a snapshot.
func (s *stage) endureSnapshotForTheQuorum() {
	leader, followers := s.leader(), s.followers()
	behind := followers[0]
	behind.stop(true)
	s.trimLogAfterLargeWrites(leader)
	installs := make(chan struct{})
	behind.disk.onSnapshot = sync.OnceFunc(func() {
		close(installs)
		time.Sleep(8 * time.Second)
	})
	behind.boot()
	<-installs
	followers[1].stop(true)
	time.Sleep(12 * time.Second)
	followers[1].boot()
	s.expectSnapshot()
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
	leader := s.leader()
	s.trimLogAfterLargeWrites(leader)
	joiner := &machine{w: s.world, name: "n5", ip: "127.0.1.5"}
	s.addMachine(joiner)
	s.net.shape(leader.ip, joiner.ip, func(l *link) { l.bytesPerSecond = 1 << 20 })
	joiner.boot()
	s.expectSnapshot()
}

// trimLogAfterLargeWrites stores 4 MiB, which a node that lacks them can get only in a snapshot.
func (s *stage) trimLogAfterLargeWrites(owner *machine) {
	const valueBytes, values = 256 << 10, 16
	for i := range values {
		session := s.openAt(fmt.Sprint("large", i), owner, time.Hour)
		_, err := session.Put(s.c.within(patience), "k", randomBytes(valueBytes))
		rig.Must(s.t, err)
	}
	newNemesis(s.world, nil).erase()() // an erasure trims the log
	time.Sleep(15 * time.Second)
}

func (s *stage) expectSnapshot() {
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
