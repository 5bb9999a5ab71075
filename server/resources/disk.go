package resources

import (
	"context"
	"crypto/rand"
	"log/slog"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

const (
	diskCheckEvery = 500 * time.Millisecond
	// reportTimeout bounds each proposal. The next round repeats it.
	reportTimeout = time.Second
	// drainAfter is how long a disk is low before the node's sessions leave. The disks of a cell often become low
	// together, and trimming the log often ends a shortage.
	drainAfter = 3 * time.Second
	// stopServingAfter is how long a disk is full before the node gives up the sessions that it still has.
	stopServingAfter = 2 * time.Second
)

// DrainReason is the requester of the drain of a node whose disk is low.
const DrainReason = "its low disk"

// DiskWatch keeps the log informed whether this node's disk is low, and lets the node step aside. All exported
// fields are required.
type DiskWatch struct {
	ID     string // of this node
	Volume *Volume
	// Incarnation returns the worker's incarnation, or 0 if it has none. EndIncarnation makes it drop its sessions.
	Incarnation    func() uint64
	EndIncarnation func()
	// Departing reports whether the node is shutting down or leaving.
	Departing func() bool
	// Alive is gossip's view of a node.
	Alive func(id string) (alive, known bool)
	// GrowthAtLeader returns the bytes of the leader's data minus those of this node's, or 0 if that is unknown.
	GrowthAtLeader func(context.Context) int64
	// SpareAtMajority asks the voters, and returns the free bytes above the reserve that a majority of them has.
	SpareAtMajority func(context.Context) uint64
	View            func(func(*state.Reader))
	Propose         func(context.Context, ...*wire.Command) ([]*wire.Result, error)
	Clock           env.Clock
	Log             *slog.Logger

	peakGrowth int64 // the largest GrowthAtLeader since the disk became full
}

// Run watches the disk until ctx ends. It may begin before the worker has registered.
func (w *DiskWatch) Run(ctx context.Context) {
	healthyAt, notFullAt := w.Clock.Now(), w.Clock.Now()
	for ; ctx.Err() == nil; _ = env.Sleep(ctx, w.Clock, diskCheckEvery) {
		w.Volume.ExpectDeletions(w.missesDeletions(ctx))
		state, now := w.Volume.Check(w.isNeeded(ctx)), w.Clock.Now()
		if state == wire.DiskOK {
			healthyAt = now
		}
		if state != wire.DiskFull {
			notFullAt = now
		}
		self := &wire.Owner{Worker: w.ID, Incarnation: w.Incarnation()}
		switch {
		case self.Incarnation == 0:
		case now-notFullAt >= stopServingAfter:
			w.EndIncarnation()
		default:
			w.report(ctx, self, state != wire.DiskOK)
			w.stepAside(ctx, self, now-healthyAt >= drainAfter)
		}
	}
}

// isNeeded reports whether the cell can do nothing but delete, or could not commit without this node.
func (w *DiskWatch) isNeeded(ctx context.Context) (needed bool) {
	// Voters whose disks have filled at the same time cannot commit their reports, so the replica may not know of them.
	if w.Volume.IsLow() && w.SpareAtMajority(ctx) == 0 {
		return true
	}
	w.View(func(st *state.Reader) {
		_, voters := st.Voters()
		others := 0
		for _, id := range voters {
			if id != w.ID && w.seemsAlive(id) {
				others++
			}
		}
		needed = st.IsShortOfDisk() || others <= len(voters)/2
	})
	return needed
}

// missesDeletions reports whether the disk is too full for the entries that would free it. That is not so if more
// growth precedes the deletions than the ballast has space for. The node then keeps that space for a snapshot.
func (w *DiskWatch) missesDeletions(ctx context.Context) bool {
	if w.Volume.State() != wire.DiskFull {
		w.peakGrowth = 0
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	growth, size := w.GrowthAtLeader(ctx), w.Volume.Size()
	w.peakGrowth = max(w.peakGrowth, growth)
	return -growth >= int64(size.Floor()/4) && w.peakGrowth <= int64(size.Ballast())
}

func (w *DiskWatch) seemsAlive(id string) bool {
	alive, known := w.Alive(id)
	return alive || !known
}

func (w *DiskWatch) report(ctx context.Context, self *wire.Owner, low bool) {
	var reported bool
	w.View(func(st *state.Reader) { reported = st.HasLowDisk(w.ID) })
	if low != reported {
		w.propose(ctx, &wire.Command{Kind: &wire.Command_ReportDisk{ReportDisk: &wire.ReportDisk{Owner: self, Low: low}}})
	}
}

// stepAside drains this node while its disk is low and another worker's is not. The drain ends with the incarnation, so a
// restart on a larger disk needs no operator. It leaves the drains of others alone.
func (w *DiskWatch) stepAside(ctx context.Context, self *wire.Owner, low bool) {
	var row *wire.WorkerRow
	var wanted bool
	w.View(func(st *state.Reader) {
		row = st.Worker(w.ID)
		wanted = low && slices.ContainsFunc(st.Workers(), func(other *wire.WorkerRow) bool {
			return other.Id != w.ID && other.State == wire.WorkerState_WORKER_STATE_ACTIVE && !st.HasLowDisk(other.Id) &&
				w.seemsAlive(other.Id)
		})
	})
	if row.GetIncarnation() != self.Incarnation || w.Departing() {
		return
	}
	switch isOwnDrain := row.State == wire.WorkerState_WORKER_STATE_DRAINING && row.Reason == DrainReason; {
	case wanted && row.State == wire.WorkerState_WORKER_STATE_ACTIVE:
		w.Log.Warn("this node's disk is low, so its sessions move to other nodes")
		w.propose(ctx, &wire.Command{Kind: &wire.Command_StartJob{StartJob: &wire.StartJob{
			Nonce: []byte(
				rand.Text(),
			),
			Kind:          wire.JobKind_JOB_KIND_DRAIN,
			Worker:        w.ID,
			Incarnation:   self.Incarnation,
			UntilRegister: true,
			By:            DrainReason,
		}}})
	case !wanted && isOwnDrain:
		w.propose(ctx, &wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: &wire.SetWorkerState{
			Id: w.ID, Incarnation: self.Incarnation, State: wire.WorkerState_WORKER_STATE_ACTIVE, By: "the watch of its disk",
		}}})
	}
}

func (w *DiskWatch) propose(ctx context.Context, c *wire.Command) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	if _, err := w.Propose(ctx, c); err != nil {
		w.Log.Debug("the state of the disk is not reported yet", "err", err)
	}
}
