package raftlog

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// Guard watches every write to the disk. Raft's heartbeats run apart from its
// log, so a leader with a hanging disk stays leader and stops the whole
// cluster; here it fails the node instead. A failed write does so too, because
// its effect is unknown.
type Guard struct {
	Clock env.Clock
	// Limit is how long a write may last, and Fail is called with the reason when one
	// lasts longer, or fails.
	Limit time.Duration
	Fail  func(error)
	// Dir is where the writes go.
	Dir string
	// Isolate is called when a write has lasted for IsolateAfter, and when it has
	// ended: the node's messages would keep the others from electing a leader.
	// nil: nothing is called.
	Isolate      func(bool)
	IsolateAfter time.Duration

	fsync  Latencies
	took   atomic.Int64 // ns, all calls to the disk that have ended
	slow   slowness
	writes writes
	// broken: a write failed. The next could succeed and still not be on the disk,
	// as a system forgets what it could not sync.
	broken atomic.Bool
}

// write runs one write, with its sync.
func (g *Guard) write(what string, fn func() error) error {
	start := g.Clock.Now()
	err := g.watch(what, fn)
	if err == nil {
		g.fsync.Add(g.Clock.Now() - start)
	}
	return err
}

// watch runs one call to the disk. An overrun is reported while it still hangs.
func (g *Guard) watch(what string, fn func() error) (err error) {
	if g.broken.Load() {
		return wire.Errorf(wire.Code_INTERNAL, "the disk has failed a write before: this node stops")
	}
	start := g.Clock.Now()
	defer g.writes.end(g.writes.begin(start))
	if g.Isolate != nil {
		defer g.isolating()()
	}
	overrun := awake(g.Clock, g.Limit, func() {
		g.Fail(wire.Errorf(wire.Code_INTERNAL, "the disk has not finished a write (%s) within %s: this node stops, so that the others can go on; check the disk", what, g.Limit))
	})
	defer func() {
		overrun.stop()
		if p := recover(); p != nil {
			err = fmt.Errorf("panic in %s: %v\n%s", what, p, debug.Stack())
		}
		if err != nil {
			g.broken.Store(true)
			g.Fail(wire.Errorf(wire.Code_INTERNAL, "the disk failed a write (%s): %v; this node stops: check the disk%s", what, err, g.room()))
		}
	}()
	err = fn()
	now := g.Clock.Now()
	g.took.Add(int64(now - start))
	g.slow.add(now, now-start)
	return err
}

// room returns the rest of a sentence on a failed write. The log's own error may say nothing of a
// full disk.
func (g *Guard) room() string {
	free, err := Free(g.Dir)
	if err != nil {
		return ""
	}
	return fmt.Sprintf(", which has %d MB free", free/1e6)
}

// Time returns how long all writes since the start have taken, those under way included.
func (g *Guard) Time() time.Duration {
	return time.Duration(g.took.Load()) + g.Hanging()
}

// Hanging returns how long the oldest write under way has lasted, 0 if there is none.
func (g *Guard) Hanging() time.Duration { return g.writes.longest(g.Clock.Now()) }

// Slowness returns which part of the last twenty seconds or so went into writes that took
// longer than a tenth of a second: from 0 to 1.
func (g *Guard) Slowness() float64 { return g.slow.share(g.Clock.Now()) }

// Syncs returns how many synced writes there were since the start.
func (g *Guard) Syncs() uint64 { return g.fsync.total() }

// SyncTime returns the q-quantile (0 < q ≤ 1) of what synced writes took, to an eighth.
func (g *Guard) SyncTime(q float64) time.Duration { return g.fsync.quantile(q) }

// SyncTimes returns what all synced writes took.
func (g *Guard) SyncTimes() Distribution { return g.fsync.Distribution() }

// Timed runs a call to the disk that no write of the log waits for, and counts its time.
func (g *Guard) Timed(fn func() error) error {
	start := g.Clock.Now()
	defer func() { g.took.Add(int64(g.Clock.Now() - start)) }()
	return fn()
}

// read runs one read of the log. An entry that is not there is no failure, one
// that cannot be read is: raft would only try again, for ever.
func (g *Guard) read(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic in read: %v\n%s", p, debug.Stack())
		}
		if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
			g.Fail(wire.Errorf(wire.Code_INTERNAL, "the raft log cannot be read: %v; this node stops: check the disk; if the log is damaged, remove this node's data directory: it then joins as a new node", err))
		}
	}()
	return fn()
}

// isolating arms Isolate for one write; the returned function disarms it.
func (g *Guard) isolating() func() {
	timer := awake(g.Clock, g.IsolateAfter, func() { g.Isolate(true) })
	return func() {
		if timer.stop() {
			g.Isolate(false)
		}
	}
}

// writes are those under way.
type writes struct {
	mu   sync.Mutex
	open map[uint64]time.Duration // by number: when it began
	last uint64
}

func (w *writes) begin(now time.Duration) (number uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open == nil {
		w.open = map[uint64]time.Duration{}
	}
	w.last++
	w.open[w.last] = now
	return w.last
}

func (w *writes) end(number uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.open, number)
}

// longest is how long the oldest write under way has lasted, 0 if there is none.
func (w *writes) longest(now time.Duration) (d time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, since := range w.open {
		d = max(d, now-since)
	}
	return d
}
