package diskspace

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// Group is what a Reclaimer needs of this node's Raft group.
type Group interface {
	// DiskState reports whether this node's disk is low on free space, or full.
	DiskState() wire.DiskState
	// HasFullFollower reports whether this node leads, and the disk of another server is full.
	HasFullFollower(ctx context.Context) bool
	// Barrier commits an entry, and returns when this node has applied it.
	Barrier(ctx context.Context) error
	// TakeSnapshot returns when a snapshot of the present state is durable, and the former snapshot is deleted.
	TakeSnapshot() error
	// ShortenLog takes a snapshot, and then trims all entries that no other server and no backup needs.
	ShortenLog() error
	// EraseLog returns when LogErased has reached index. It calls awaitArchive once, before it trims the log.
	EraseLog(ctx context.Context, index uint64, awaitArchive func(context.Context) error) error
	// LogErased returns the index up to which the log's files hold no entry, not even a trimmed one.
	LogErased() uint64
}

// Archive is what a Reclaimer needs of the continuous backup, which must upload entries before they are erased.
type Archive interface {
	// Grace returns how long AwaitShipped waits at most, or 0 if the cluster has no continuous backup.
	Grace() time.Duration
	// AwaitShipped returns when the backup has all entries that are committed now, or when Grace has passed.
	AwaitShipped(ctx context.Context) error
}
