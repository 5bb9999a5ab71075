package repair

import (
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/raft/raftlog"
)

// Config holds the dependencies of a Scrub. All fields are required.
type Config struct {
	ID    string // this node's id
	Dir   string // its data directory
	FSM   *fsm.FSM
	Group Group
	// RaftLog returns this node's log. It is not called before Scrub.Run, because the log opens after the Scrub is made.
	RaftLog func() Log
	// AwaitRoom makes the disk count as full, so that the node serves nothing, until a snapshot of the given size fits.
	AwaitRoom   func(bytes uint64)
	Peers       *peer.Peers
	CallTimeout time.Duration // bounds each request for a hash or an audit
	Clock       env.Clock
	Log         *slog.Logger
}

// Group is what a repair needs of this node's Raft group.
type Group interface {
	// Servers returns the newest configuration, including this node. The caller may change the slice.
	Servers() []group.Server
	// Leader returns the leader's id and address, or empty strings.
	Leader() (id, addr string)
	// SeemsDead reports whether gossip considers a server dead. A repair does not call such a server.
	SeemsDead(id string) bool
	// TakeSnapshot returns when a snapshot of the present state is durable.
	TakeSnapshot() error
	// SnapshotEnd returns the position of the last entry that the newest snapshot covers.
	SnapshotEnd() raftlog.Position
	// KeepLog keeps all entries in the log until release is called.
	KeepLog() (release func())
	// WaitApplied returns when this node has applied the entry at index, or ctx has ended.
	WaitApplied(ctx context.Context, index uint64) error
}

// Log is what a repair needs of this node's Raft log.
type Log interface {
	// GetStoredLog reads an entry, which may be uncommitted. It returns raft.ErrLogNotFound if the log lacks the entry.
	GetStoredLog(index uint64, out *raft.Log) error
	// TrimBeforeSnapshot deletes the entries that the newest snapshot covers, so that no other node can get them.
	TrimBeforeSnapshot() error
}
