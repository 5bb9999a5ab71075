package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server/resources"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	volumeSize resources.Disk = 64 << 30
	// noticeFullWithin is how long a node may take to notice that another program has filled its volume.
	noticeFullWithin = 5 * time.Second
)

// space is the free space of a simulated volume. Only faults change it, because the load writes too little.
type space struct {
	mu     sync.Mutex
	taken  uint64    // by another program
	fullAt time.Time // since when less than the floor is free; zero if more is
}

// Measure tells a node how large and how full its volume is.
func (s *space) Measure() (size, free uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint64(volumeSize), uint64(volumeSize) - s.taken
}

// leaveFree lets another program take all of the volume but free bytes.
func (s *space) leaveFree(free uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.taken, s.fullAt = uint64(volumeSize)-free, time.Time{}
	if free < volumeSize.Floor() {
		s.fullAt = time.Now()
	}
}

func (s *space) freeAll() { s.leaveFree(uint64(volumeSize)) }

// checkSpace returns an error if entries has commands although the node must know that its volume is full.
func (s *space) checkSpace(entries []*raft.Log) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	hasCommands := slices.ContainsFunc(entries, func(e *raft.Log) bool { return e.Type == raft.LogCommand })
	if hasCommands && !s.fullAt.IsZero() && time.Since(s.fullAt) > noticeFullWithin {
		return fmt.Errorf("appends entry %d to a volume that has been full for %v", entries[0].Index, time.Since(s.fullAt))
	}
	return nil
}

// takeSpace leaves less than below bytes free on the volumes of one machine, or of several.
func (n *nemesis) takeSpace(below uint64) (end func()) {
	victims := []*machine{n.machine()}
	for n.rng.IntN(2) == 0 {
		victims = append(victims, n.machine())
	}
	for _, m := range victims {
		free := n.rng.Uint64N(below)
		n.w.note("the volume of %s has %d MiB free", m.name, free>>20)
		m.disk.leaveFree(free)
	}
	return func() {
		for _, m := range victims {
			m.disk.freeAll()
		}
	}
}

// erase begins an erasure, which goes on beside the faults that follow.
func (n *nemesis) erase() (end func()) {
	n.w.note("erase")
	n.ask(func(ctx context.Context, a *admin.Client) error {
		_, err := a.Erase(ctx, nil)
		return err
	})
	return func() {}
}

// checkErasure requires that every node of the healed cluster finishes an erasure.
func (w *world) checkErasure(a *admin.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	nodes, err := a.Erase(ctx, nil)
	if err != nil || slices.ContainsFunc(nodes, func(n admin.ErasureProgress) bool { return n.State != admin.ErasureDone }) {
		w.violation("the erasure has not ended: %+v, %v", nodes, err)
	}
}

// TestFullVoterCountsAsDown: its Redis subscribers are disconnected, and the spare gets its vote.
func TestFullVoterCountsAsDown(t *testing.T) {
	scene(t, func(s *stage) {
		full, spare := s.followers()[0], s.spare()
		conn, err := s.host(adminIP).Dial(s.c.within(patience), full.redis())
		rig.Must(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "SUBSCRIBE news\r\n")
		rig.Must(t, err)

		full.disk.leaveFree(0)
		rig.Must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
		if _, err := io.ReadAll(conn); errors.Is(err, os.ErrDeadlineExceeded) {
			t.Error("a subscriber stays at a node that gets no messages")
		}
		time.Sleep(4 * replaceAfter)
		rig.Must(t, s.admin.Close())
		s.admin = s.adminOf(spare) // a full node stores no entry, so it does not learn of the new votes
		if s.find(full).Voter || !s.find(spare).Voter {
			t.Errorf("the vote of %s has not gone to %s", full.name, spare.name)
		}
		full.disk.freeAll()
		s.healthy()
	})
}
