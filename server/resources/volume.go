package resources

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// measureEveryBytes is how much the node writes between two measurements of the free space.
	measureEveryBytes = 1 << 20
	// recoveryTime is how long a low disk must have had space before it counts as healthy, because compactions make the
	// free space swing.
	recoveryTime = 5 * time.Second
)

// VolumeConfig holds the dependencies of a Volume. All fields are required.
type VolumeConfig struct {
	// Measure returns the size of the file system, and its free bytes.
	Measure func() (size Disk, free uint64, err error)
	Ballast Ballast
	// KeepsBallast is false for a node that creates no ballast.
	KeepsBallast bool
	Clock        env.Clock
	Log          *slog.Logger
}

// Volume is the file system of a node's data directory. Log and database ask it before they write, so that the node never
// fills its own disk. It is safe for concurrent use.
//
//	free space below   state   what happens
//	the reserve        low     the node frees what it can, and steps aside; a cell without enough other voters refuses growth
//	the floor          full    the node appends nothing to its log, and serves no session
//	half the floor             the ballast goes; compactions fail, and are tried again
type Volume struct {
	cfg   VolumeConfig
	state atomic.Uint32 // a wire.DiskState

	mu          sync.Mutex
	size        Disk
	free        uint64        // at the last measurement
	written     uint64        // since then
	crampedAt   time.Duration // when the free space was last too small to end the state low
	needed      bool          // see Check
	stranded    bool          // see FitsCatchUp
	repairBytes uint64        // see AwaitSpaceForRepair
	freeing     bool          // see ExpectDeletions
}

// NewVolume measures the file system. If the disk is full it releases the ballast, so that the node can start.
func NewVolume(cfg VolumeConfig) *Volume {
	v := &Volume{cfg: cfg}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.needed = true
	v.measure()
	return v
}

// State returns the state at the last measurement.
func (v *Volume) State() wire.DiskState { return wire.DiskState(v.state.Load()) }

// Size returns the size of the file system.
func (v *Volume) Size() Disk {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.size
}

// SpareBytes measures the free space above the reserve.
func (v *Volume) SpareBytes() uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.measure()
	return v.free - min(v.size.Reserve(), v.free)
}

// IsLow reports whether the disk is low or full.
func (v *Volume) IsLow() bool { return v.State() != wire.DiskOK }

// Check measures the free space, and creates or releases the ballast. needed says whether the cell depends on this node's
// disk. Otherwise a node whose disk is full keeps its ballast, because the growth of the cell would use up that space too.
func (v *Volume) Check(needed bool) wire.DiskState {
	v.mu.Lock()
	v.needed = needed
	v.measure()
	bytes := v.size.Ballast()
	hasSpace := v.State() == wire.DiskOK && v.free >= v.healthyBytes()+bytes
	v.mu.Unlock()
	if v.cfg.KeepsBallast && hasSpace && v.cfg.Ballast.Bytes() < bytes {
		if err := v.cfg.Ballast.Create(bytes); err != nil {
			v.cfg.Log.Debug("the ballast cannot be created", "err", err)
		}
	}
	return v.State()
}

// ExpectDeletions says whether the entries that this node lacks would free its disk. They may then use the ballast, and a
// part of the floor.
func (v *Volume) ExpectDeletions(expected bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.freeing = expected
}

func (v *Volume) expectsDeletions() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.freeing
}

// healthyBytes returns the free space from which a low disk recovers.
func (v *Volume) healthyBytes() uint64 { return v.size.Reserve() + v.size.Reserve()/4 }

// measure updates the free space and the state. v.mu is held.
func (v *Volume) measure() {
	v.readFreeSpace()
	floor := v.size.Floor()
	if v.State() == wire.DiskFull {
		floor += floor / 4
	}
	if v.free < v.size.Floor()/2 || (v.needed || v.freeing) && v.free < floor {
		v.releaseBallast()
	}
	if v.repairBytes > 0 && v.free+v.cfg.Ballast.Bytes() >= v.repairBytes+v.size.Floor()/2 {
		v.repairBytes = 0
	}
	now := v.cfg.Clock.Now()
	if v.free < v.healthyBytes() {
		v.crampedAt = now
	}
	switch {
	case v.isBelow(floor), v.stranded, v.repairBytes > 0:
		v.setState(wire.DiskFull)
	case v.free < v.size.Reserve(), v.IsLow() && now-v.crampedAt < recoveryTime:
		v.setState(wire.DiskLow)
	default:
		v.setState(wire.DiskOK)
	}
}

// isBelow reports whether the free space is less than floor. The space of a released ballast counts as free only while
// the cell needs this node. Otherwise growth would take that space, and leave none for the snapshot that frees the disk.
func (v *Volume) isBelow(floor uint64) bool {
	if v.free < floor {
		return true
	}
	withBallast := floor + v.size.Ballast()
	if v.needed || !v.cfg.KeepsBallast || v.free >= withBallast {
		return false
	}
	return v.free+v.cfg.Ballast.Bytes() < withBallast
}

// readFreeSpace takes a file system that cannot be measured for an endless one: its writes report their own errors.
func (v *Volume) readFreeSpace() {
	size, free, err := v.cfg.Measure()
	if err != nil || size == 0 {
		size, free = 0, 1<<62
	}
	v.size, v.free, v.written = size, free, 0
}

func (v *Volume) releaseBallast() {
	bytes := v.cfg.Ballast.Bytes()
	if bytes == 0 || v.cfg.Ballast.Release() != nil {
		return
	}
	v.cfg.Log.Warn("the disk is nearly full, so the ballast was deleted; it returns when the disk has room", "ballast_bytes", bytes)
	v.readFreeSpace()
}

func (v *Volume) setState(next wire.DiskState) {
	if wire.DiskState(v.state.Swap(uint32(next))) == next {
		return
	}
	figures := []any{"free_bytes", v.free, "reserve_bytes", v.size.Reserve()}
	switch next {
	case wire.DiskOK:
		v.cfg.Log.Info("the disk has room again", figures...)
	case wire.DiskLow:
		v.cfg.Log.Error("the disk is low: enlarge it, or delete sessions or other files", figures...)
	case wire.DiskFull:
		v.cfg.Log.Error(
			"the disk is full, so this node stores and serves nothing until it has room: enlarge it, or delete other files",
			figures...)
	}
}

// take counts bytes as written if that leaves the free space that keep returns. v.mu is not held.
func (v *Volume) take(bytes uint64, keep func(floor uint64) uint64) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	fits := func() bool { return v.free >= v.written+bytes+keep(v.size.Floor()) }
	if v.written+bytes >= measureEveryBytes || !fits() {
		v.measure()
	}
	if !fits() {
		return false
	}
	v.written += bytes
	return true
}

// FitsEntries reports whether the log may take entries.
func (v *Volume) FitsEntries(bytes uint64) bool {
	v.setStranded(false) // a leader that sends entries has no need of a snapshot
	if v.expectsDeletions() {
		return v.take(bytes, func(floor uint64) uint64 { return floor * 5 / 8 }) // the compaction that follows needs the rest
	}
	return v.take(bytes, func(floor uint64) uint64 { return floor / 2 }) && v.State() != wire.DiskFull
}

// FitsWriteBack reports whether the database may write changes. They are in the log already, which only a snapshot frees.
func (v *Volume) FitsWriteBack(bytes uint64) bool {
	return v.takeOrReleaseBallast(bytes, func(floor uint64) uint64 { return floor / 8 })
}

// FitsCompaction reports whether a compaction may write further bytes.
func (v *Volume) FitsCompaction(bytes uint64) bool {
	return v.takeOrReleaseBallast(bytes, func(floor uint64) uint64 { return floor / 2 })
}

// FitsSnapshot reports whether another node's snapshot fits beside the present database, which it then replaces.
func (v *Volume) FitsSnapshot(bytes uint64) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.measure()
	needs := bytes + v.size.Floor()/2
	if v.free < needs && v.free+v.cfg.Ballast.Bytes() >= needs {
		v.releaseBallast()
	}
	return v.free >= needs
}

// FitsCatchUp is FitsSnapshot for a node that cannot follow the log without the snapshot. Its disk counts as full until a
// snapshot fits, however much of it is free.
func (v *Volume) FitsCatchUp(snapshotBytes uint64) bool {
	fits := v.FitsSnapshot(snapshotBytes)
	if v.setStranded(!fits) && !fits {
		v.cfg.Log.Error(
			"this node needs a snapshot to catch up, and the disk has no room for it beside the database",
			"snapshot_bytes", snapshotBytes,
		)
	}
	return fits
}

// AwaitSpaceForRepair makes the disk count as full until a snapshot of the given size fits. It is for a node whose state is
// wrong, and which must not serve meanwhile.
func (v *Volume) AwaitSpaceForRepair(bytes uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.repairBytes = bytes
	v.measure()
}

func (v *Volume) setStranded(is bool) (changed bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.stranded == is {
		return false
	}
	v.stranded = is
	v.measure()
	return true
}

// takeOrReleaseBallast is take for a write that frees space afterwards, which is what the ballast is for.
func (v *Volume) takeOrReleaseBallast(bytes uint64, keep func(floor uint64) uint64) bool {
	if v.take(bytes, keep) {
		return true
	}
	v.mu.Lock()
	v.releaseBallast()
	v.mu.Unlock()
	return v.take(bytes, keep)
}
