package group

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// Raft's heartbeats do not depend on the disk, so a leader whose disk hangs would stay leader and block the cluster. Such a
// server therefore steps aside, but only if that helps: if the other voters are a majority whose disks work. When shared
// storage stalls, or under a single voter, each server waits, and reports FaultStalled.

// methodDiskWorks asks a voter to write to its disk. An idle voter would otherwise not know that its disk hangs too.
var methodDiskWorks = peer.Method[struct{}, bool]{Name: "disk-works", ServedBy: peer.NodeOfOwnCell}

// probeKey is the key that a node writes to check that its stable store works.
var probeKey = []byte("baton-probe")

// hangChecks is how often per Timings.IsolateAfter a server whose disk hangs asks the other voters.
const hangChecks = 16

// diskWatch tests this server's disk, and takes the server out of its group while only its own disk hangs.
type diskWatch struct {
	g *Group
	// probes carries requests for a write. Each channel is closed after its write.
	probes chan chan struct{}
	// hungAt is the last time, by Config.Awake, at which the disk was seen to hang, or nil.
	hungAt atomic.Pointer[time.Duration]
}

// probe writes a key to Raft's stable store every Timings.Probe and on request, until ctx ends. If a write fails, or the
// node's files have been deleted, g.guard stops the node. The write is needed even while the log is busy, because the
// stable store is a separate file whose failure would otherwise show only in an election. Each write also records how far
// the log has reached, so that the next start can detect lost entries.
func (w *diskWatch) probe(ctx context.Context, stable raft.StableStore) {
	for n := uint64(1); ; n++ {
		due, written := make(chan struct{}), make(chan struct{})
		timer := w.g.cfg.Clock.AfterFunc(w.g.cfg.Timings.Probe, func() { close(due) })
		select {
		case <-due:
		case written = <-w.probes:
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil || stable.SetUint64(probeKey, n) != nil || w.g.terms.store(stable) != nil { // the guard has called Fail
			return
		}
		close(written)
	}
}

// requestProbe makes probe write now, unless a write is pending. It does not block.
func (w *diskWatch) requestProbe() {
	if w.g.guard.OldestPendingWriteAge() > 0 {
		return
	}
	select {
	case w.probes <- make(chan struct{}):
	default:
	}
}

func (w *diskWatch) serveDiskWorks(ctx context.Context, _ struct{}) (bool, error) {
	if w.hangs() || w.g.CannotAppend() {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, max(w.hangAfter(), w.g.cfg.Timings.Heartbeat))
	defer cancel()
	written := make(chan struct{})
	select {
	case w.probes <- written:
	case <-ctx.Done():
	}
	select {
	case <-written:
		return true, nil
	case <-ctx.Done():
		return false, nil
	}
}

// hangAfter returns the age from which a write counts as hung.
func (w *diskWatch) hangAfter() time.Duration { return w.g.cfg.Timings.IsolateAfter / 2 }

func (w *diskWatch) hangs() bool { return w.g.guard.OldestPendingWriteAge() >= w.hangAfter() }

// hasHungLately reports whether the disk hangs, or did so lately enough to explain the loss of a leadership.
func (w *diskWatch) hasHungLately() bool {
	at := w.hungAt.Load()
	return w.hangs() || at != nil && w.g.cfg.Awake.Now()-*at < w.g.cfg.Timings.Call
}

// run handles each hang of the disk, until ctx ends.
func (w *diskWatch) run(ctx context.Context) {
	for env.Sleep(ctx, w.g.cfg.Clock, max(w.hangAfter()-w.g.guard.OldestPendingWriteAge(), time.Millisecond)) == nil {
		if w.hangs() {
			w.outlastHang(ctx)
		}
	}
}

// outlastHang returns when the disk works again. Only the time in which the others have been a working majority counts
// towards Timings.IsolateAfter and Timings.Stall, so the last server to get out of a shared stall keeps its sessions too.
func (w *diskWatch) outlastHang(ctx context.Context) {
	g, t := w.g, w.g.cfg.Timings
	g.cfg.Log.Warn("a write to the disk hangs: this node steps aside if the other voters can go on, and otherwise waits")
	isIsolated, othersWorked := false, true
	for since := g.cfg.Awake.Now() - w.hangAfter(); ; {
		w.hungAt.Store(new(g.cfg.Awake.Now()))
		othersWork := w.othersWork(ctx)
		if !othersWorked {
			since = g.cfg.Awake.Now()
		}
		othersWorked = othersWork
		if !w.hangs() {
			break
		}
		alone := g.cfg.Awake.Now() - since
		if othersWork && alone >= t.IsolateAfter && !isIsolated {
			isIsolated = true
			g.setIsolated(true)
			defer g.setIsolated(false)
		}
		if othersWork && alone >= t.Stall {
			g.StopOnFatalError(wire.Errorf(wire.Code_INTERNAL,
				"the disk has not finished a write within %s, while those of a majority work: this node stops; check the disk", t.Stall))
		}
		if env.Sleep(ctx, g.cfg.Clock, t.IsolateAfter/hangChecks) != nil {
			return
		}
	}
	g.cfg.Log.Info("the disk works again")
}

// othersWork reports whether the other voters whose disks work are a majority of all voters.
func (w *diskWatch) othersWork(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, w.g.cfg.Timings.Call)
	defer cancel()
	return majorityAgrees(ctx, w.g, methodDiskWorks, struct{}{}, "", false)
}
