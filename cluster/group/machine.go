package group

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// StateMachine is the state that a Group replicates. Its Apply returns a []*wire.Result
// with one result for each command. It reports its progress with Group.NotifyApplied and
// Group.NotifyRestored.
type StateMachine interface {
	raft.ConfigurationStore
	Commands

	// ApplyWithoutResults is Apply for an entry whose results nobody reads.
	ApplyWithoutResults(l *raft.Log)
	// Encode returns the entry as Apply reads it.
	Encode(e *wire.Entry) ([]byte, error)
	// EntryTime returns the log time of an encoded entry.
	EntryTime(data []byte) (us uint64, ok bool)
	// IndexOf returns the index of the entry that produced a result.
	IndexOf(r *wire.Result) uint64

	// Index returns the index of the last applied entry.
	Index() uint64
	// Voters returns the applied voters, and Index as of the same moment.
	Voters() (voters VoterConfig, index uint64)
	// Backlog returns the amount of log applied since the last snapshot.
	Backlog() Backlog
	// UsesLeaderLease reports whether the state has readers that use the leader lease.
	// While it is false a new leader waits for no lease.
	UsesLeaderLease() bool
}

// resultSkipper spares a state machine the results of entries while this server waits for none, as on a follower.
type resultSkipper struct {
	StateMachine
	awaited *atomic.Int64 // see Group.awaitedEntries
}

func (s resultSkipper) Apply(l *raft.Log) any {
	if s.awaited.Load() > 0 {
		return s.StateMachine.Apply(l)
	}
	s.ApplyWithoutResults(l)
	return nil
}

// Commands classifies commands, which are opaque to the group. All commands must be
// idempotent: the group proposes a command again if its outcome is unknown. No earlier copy
// is applied after the last; see forward.go.
type Commands interface {
	// IsValidCommand reports whether cmd may be proposed.
	IsValidCommand(cmd *wire.Command) bool
	// FollowsPrevious reports whether cmd must be in the same entry as the command before it.
	FollowsPrevious(cmd *wire.Command) bool
	// Noop returns a new command that only advances the log.
	Noop() *wire.Command
	// FollowersAwait reports whether followers wait to apply cmd, so that they should learn of its
	// commit at once. forwarded is true if a follower proposed it.
	FollowersAwait(cmd *wire.Command, forwarded bool) bool
}

// Backlog is the amount of log that a restart would apply on top of the newest snapshot.
type Backlog struct {
	Entries  uint64
	Bytes    uint64
	Work     time.Duration // how long the entries took to apply
	Snapshot uint64        // the size of that snapshot in bytes; 0 if there is none
}
