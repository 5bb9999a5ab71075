package raftlog

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

type manualClock struct{ now time.Duration }

func (c *manualClock) Now() time.Duration { return c.now }

func TestGuardWatchesWrites(t *testing.T) {
	clock := &manualClock{}
	reported := make(chan error, 1)
	g := &Guard{Clock: clock, Fail: func(err error) { reported <- err }}
	rig.Must(t, g.runSyncedWrite("append", func() error {
		clock.now += time.Hour
		if age := g.OldestPendingWriteAge(); age != time.Hour {
			t.Errorf("the write has hung for %v", age)
		}
		return nil
	}))
	if age := g.OldestPendingWriteAge(); age != 0 {
		t.Errorf("a finished write has hung for %v", age)
	}
	if err := g.runSyncedWrite("append", func() error { panic("page 7 is damaged") }); err == nil || <-reported == nil {
		t.Error("a panic in a write is not an error")
	}
	// A system may forget what it could not write, and call the next sync good.
	if err := g.runSyncedWrite("append", func() error { return nil }); err == nil {
		t.Error("a write after a failed one is answered")
	}
}

func TestGuardReportsUnreadableEntries(t *testing.T) {
	var reported error
	g := &Guard{Clock: env.OSClock{}, Fail: func(err error) { reported = err }}
	if err := g.runRead(func() error { return raft.ErrLogNotFound }); !errors.Is(err, raft.ErrLogNotFound) || reported != nil {
		t.Errorf("an entry that is not there: %v %v", err, reported)
	}
	for _, read := range []func() error{
		func() error { return errors.New("the checksum is wrong") },
		func() error { panic("page 7 is damaged") },
	} {
		reported = nil
		if err := g.runRead(read); err == nil || wire.CodeOf(reported) != wire.Code_INTERNAL {
			t.Errorf("%v %v", err, reported)
		}
	}
}

// A node whose start ends with a report of damage sets its files aside.
func TestReadOfClosedLogIsNoDamage(t *testing.T) {
	store := mustWAL(t, filled(t, 3, true))
	rig.Must(t, store.Close())
	g := &Guard{Clock: env.OSClock{}, Fail: func(err error) { t.Errorf("the node fails: %v", err) }}
	if err := g.runRead(func() error { return store.GetLog(1, new(raft.Log)) }); err == nil {
		t.Error("the closed log has returned an entry")
	}
}

// TestFullDisk: a log's own error, such as "segment is sealed", may not say that the disk is full.
func TestFullDisk(t *testing.T) {
	var reported error
	g := &Guard{Clock: env.OSClock{}, Fail: func(err error) { reported = err }, Dir: t.TempDir()}
	_ = g.runSyncedWrite("append", func() error { return errors.New("segment is sealed") })
	if reported == nil || !strings.Contains(reported.Error(), " MB free") {
		t.Errorf("reported %v", reported)
	}
}
