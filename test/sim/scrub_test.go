package sim

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/damage"
	"github.com/baton-cluster/baton/test/rig"
)

// storageOf returns a node's id and what it says of its disk.
func (s *stage) storageOf(m *machine) (id string, st admin.Storage) {
	for _, n := range s.status().Nodes {
		if n.Name == m.name {
			return n.ID, n.Storage
		}
	}
	return "", st
}

// auditProblems returns what verify --deep finds.
func (s *stage) auditProblems() (problems string) {
	nodes, err := s.admin.Audit(s.c.within(patience), nil)
	rig.Must(s.t, err)
	for _, n := range nodes {
		if n.Problem != "" || !n.Done {
			problems += n.Node + ": " + n.Problem + "\n"
		}
	}
	return problems
}

// testScrub damages the files of running nodes. Each node repairs itself while it serves, under its id.
func testScrub(t *testing.T, images crashImages) {
	flip := damage.Ways[len(damage.Ways)-1]
	onRealFiles(t, images.quiet, func(s *stage) {
		s.bootAll()
		session, err := s.c.c.Resume(s.c.within(patience), "s", imageSecret)
		rig.Must(s.t, err)
		count := images.count
		for i, pattern := range []string{"state/working-*/*.blob", "state/checkpoint-*/MANIFEST-*", "snapshots/*[0-9]/state.bin"} {
			m := s.machines[i]
			id, _ := s.storageOf(m)
			paths, _ := filepath.Glob(filepath.Join(s.dir, m.name, pattern))
			for _, path := range paths {
				rig.Must(s.t, flip.Apply(path))
			}
			if i == 0 && !strings.Contains(s.auditProblems(), m.name+": ") {
				s.violation("the audit does not find the damage in %s", paths)
			}
			for range 15 { // the scrub rests for a minute
				count, _, err = session.Incr(s.c.within(patience), counterKey, 1)
				rig.Must(s.t, err)
				time.Sleep(5 * time.Second)
			}
			if now, st := s.storageOf(m); now != id || st.Repairs != 1 || st.Damage != "" {
				s.violation("after damage in %s, %s has the id %s for %s, and reports %+v", pattern, m.name, now, id, st)
			}
		}
		if problems := s.auditProblems(); problems != "" {
			s.violation("after the repairs: %s", problems)
		}
		for _, m := range s.machines { // the new snapshots are whole
			m.stop(true)
		}
		s.bootAll()
		s.checkCount(count)
	})
}

// testDamagedSnapshotOfTheLeader: the leader finds the damage when it sends its snapshot, and the new node joins nevertheless.
func testDamagedSnapshotOfTheLeader(t *testing.T, images crashImages) {
	onRealFiles(t, images.quiet, func(s *stage) {
		s.bootAll()
		session, err := s.c.c.Open(s.c.within(patience), baton.OpenOptions{ID: "other"})
		rig.Must(s.t, err)
		leader, fresh := s.leader(), s.machines[2]
		if leader == fresh {
			fresh = s.machines[1]
		}
		fresh.stop(true)
		rig.Must(s.t, os.RemoveAll(filepath.Join(s.dir, fresh.name)))
		paths, _ := filepath.Glob(filepath.Join(s.dir, leader.name, "state/checkpoint-*/*.blob"))
		rig.Must(s.t, damage.Ways[len(damage.Ways)-1].Apply(paths[0]))
		fresh.boot()
		for begun := time.Now(); fresh.running() == nil; time.Sleep(time.Second) {
			_, err = session.Put(s.c.within(patience), "k", bytes.Repeat([]byte{1}, 10))
			if err != nil || time.Since(begun) > 45*time.Second {
				s.t.Fatalf("%s has not joined before the scrub's first pass: %v", fresh.name, err)
			}
		}
		s.healthy()
		if _, st := s.storageOf(leader); st.Repairs != 1 {
			s.violation("the leader reports %+v", st)
		}
		s.checkCount(images.count)
	})
}
