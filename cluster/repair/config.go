package repair

import (
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// Config holds the dependencies of a Scrub. All fields are required.
type Config struct {
	ID    string // this node's id
	Dir   string // its data directory
	FSM   *fsm.FSM
	Group Group
	// RaftLog returns this node's Raft log. It is a function because the log is opened after the Scrub is created. It
	// is not called before Scrub.Run.
	RaftLog func() Log
	// AwaitSpace makes the disk count as full until it has free space for a snapshot of the given size. A node with a
	// full disk serves nothing, so the Scrub calls AwaitSpace when the node's state is wrong and the replacement does
	// not fit. AwaitSpace returns at once.
	AwaitSpace func(bytes uint64)
	Peers      *peer.Peers
	// CallTimeout limits each request to another node for its state hash or for the progress of its audit.
	CallTimeout time.Duration
	Clock       env.Clock
	Log         *slog.Logger
}

// Group is what a repair needs of this node's Raft group.
type Group interface {
	// Servers returns the servers of the newest Raft configuration, including this node. The caller may change the
	// slice.
	Servers() []group.Server
	// Leader returns the leader's id and address, or empty strings if no leader is known.
	Leader() (id, addr string)
	// SeemsDead reports whether gossip considers a server dead. A repair does not call such a server.
	SeemsDead(id string) bool
	// TakeSnapshot returns when a snapshot of the present state is durable.
	TakeSnapshot() error
	// SnapshotEnd returns the index and term of the last entry that the newest snapshot covers.
	SnapshotEnd() raftlog.Position
	// KeepLog keeps snapshots from trimming the log until the returned function is called.
	KeepLog() (release func())
	// WaitApplied returns when this node has applied the entry at index, or ctx has ended.
	WaitApplied(ctx context.Context, index uint64) error
}

// Log is what a repair needs of this node's Raft log.
type Log interface {
	// GetStoredLog reads an entry, which may be uncommitted. It returns raft.ErrLogNotFound if the log lacks the entry.
	GetStoredLog(index uint64, out *raft.Log) error
	// TrimBeforeSnapshot deletes the entries before the last entry of the newest snapshot, even if a follower or the
	// backup still needs them. A node that lacks those entries then gets the snapshot instead.
	TrimBeforeSnapshot() error
}
