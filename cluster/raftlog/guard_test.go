package raftlog

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// manualClock fires timers when the test says so.
type manualClock struct {
	env.OSClock
	mu     sync.Mutex
	timers []func()
}

// fire runs the newest timer.
func (c *manualClock) fire() {
	c.mu.Lock()
	f := c.timers[len(c.timers)-1]
	c.mu.Unlock()
	f()
}

func (c *manualClock) AfterFunc(_ time.Duration, f func()) env.Timer {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timers = append(c.timers, f)
	return manualTimer{}
}

type manualTimer struct{}

func (manualTimer) Stop() bool { return true }

func TestGuardReportsWhileTheWriteHangs(t *testing.T) {
	clock := &manualClock{}
	reported := make(chan error, 1)
	g := &Guard{Clock: clock, Limit: time.Second, Fail: func(err error) { reported <- err }}
	err := g.runSyncedWrite("append", func() error {
		// A process that was stopped for long finds its timer due.
		clock.fire()
		if len(reported) > 0 {
			t.Errorf("its own sleep counts as the disk's: %v", <-reported)
			return nil
		}
		for range awakeSteps - 1 {
			clock.fire()
		}
		if err := <-reported; wire.CodeOf(err) != wire.Code_INTERNAL {
			t.Errorf("%v", err)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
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
	g := &Guard{Clock: env.OSClock{}, Limit: time.Hour, Fail: func(err error) { reported = err }}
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
	g := &Guard{Clock: env.OSClock{}, Limit: time.Hour, Fail: func(err error) { t.Errorf("the node fails: %v", err) }}
	if err := g.runRead(func() error { return store.GetLog(1, new(raft.Log)) }); err == nil {
		t.Error("the closed log has returned an entry")
	}
}

// TestFullDisk: a log's own error, such as "segment is sealed", may not say that the disk is full.
func TestFullDisk(t *testing.T) {
	var reported error
	g := &Guard{Clock: env.OSClock{}, Limit: time.Hour, Fail: func(err error) { reported = err }, Dir: t.TempDir()}
	_ = g.runSyncedWrite("append", func() error { return errors.New("segment is sealed") })
	if reported == nil || !strings.Contains(reported.Error(), " MB free") {
		t.Errorf("reported %v", reported)
	}
}
