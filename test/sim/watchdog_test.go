package sim

import (
	"fmt"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// hangSeconds is for how many real seconds virtual time may stand still.
const hangSeconds = 50

// watchdog notices that the virtual time of a simulation stands still. That happens if a goroutine spins, or waits for a
// mutex whose holder sleeps. Package synctest reports neither.
type watchdog struct {
	// virtual is the time at which a machine has last set a timer, in nanoseconds.
	virtual atomic.Int64
}

// feed is called from within the bubble. A nil watchdog ignores it.
func (d *watchdog) feed() {
	if d != nil {
		d.virtual.Store(time.Now().UnixNano())
	}
}

// watch runs outside the bubble. It returns an error after hangSeconds ticks without progress, or nil once done is closed.
// It counts ticks, so a process that was suspended does not seem to hang.
func (d *watchdog) watch(ticks <-chan time.Time, done <-chan struct{}) error {
	last := d.virtual.Load()
	for still := 0; still < hangSeconds; still++ {
		select {
		case <-done:
			return nil
		case <-ticks:
		}
		if now := d.virtual.Load(); now != last {
			last = now
			still = 0
		}
	}
	return fmt.Errorf("virtual time has stood still for %d seconds", hangSeconds)
}

// inWorld calls run in a bubble, with machines that have not started. If the simulation hangs, the process ends with the
// seed and the stacks of all goroutines.
func inWorld(t *testing.T, seed uint64, g grade, run func(*testing.T, *world)) {
	dog := new(watchdog)
	done := make(chan struct{})
	defer close(done)
	go func() {
		if err := dog.watch(time.Tick(time.Second), done); err != nil {
			debug.SetTraceback("all")
			panic(fmt.Sprintf("%s hangs, with grade %s and seed %d: %v", t.Name(), g.name, seed, err))
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, seed, g, dog)
		defer w.close()
		run(t, w)
	})
}

func TestWatchdog(t *testing.T) {
	var dog watchdog
	ticks := make(chan time.Time)
	result := make(chan error, 1)
	go func() { result <- dog.watch(ticks, nil) }()
	for sent := 0; ; sent++ {
		if sent < 3*hangSeconds {
			dog.virtual.Add(1)
		}
		select {
		case ticks <- time.Time{}:
		case err := <-result:
			if sent < 3*hangSeconds || !strings.Contains(err.Error(), "stood still") {
				t.Errorf("after %d ticks: %v", sent, err)
			}
			return
		}
	}
}
