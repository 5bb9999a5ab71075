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
	// HasFullFollower reports whether this node is the leader and some follower's disk is full.
	HasFullFollower(ctx context.Context) bool
	// Barrier commits an entry, and returns when this node has applied it.
	Barrier(ctx context.Context) error
	// TakeSnapshot returns when a snapshot of the present state is durable, and the former snapshot is deleted.
	TakeSnapshot() error
	// ShortenLog takes a snapshot, and trims the log further than TakeSnapshot does. It keeps only the newest entries,
	// and the entries that another server or the continuous backup still needs.
	ShortenLog() error
	// EraseLog deletes the log files that hold entries up to index, and returns when those files are gone. Before it
	// trims the log, it calls awaitArchive once, so that the continuous backup can upload the entries first.
	EraseLog(ctx context.Context, index uint64, awaitArchive func(context.Context) error) error
	// LogErased returns the index up to which all entries are physically gone from the log's files. A trimmed entry
	// does not count as gone until its file is deleted.
	LogErased() uint64
}

// Archive is what a Reclaimer needs of the continuous backup, which must upload entries before they are erased.
type Archive interface {
	// Grace returns how long AwaitShipped waits at most, or 0 if the cluster has no continuous backup.
	Grace() time.Duration
	// AwaitShipped returns when the backup has uploaded all entries that were committed before the call, or when the
	// duration that Grace returns has passed.
	AwaitShipped(ctx context.Context) error
}
