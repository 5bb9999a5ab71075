package group

import (
	"time"

	"github.com/baton-cluster/baton/internal/raft/transport"
)

const (
	// EntryBytesMax is the size of the largest entry that a state machine must encode.
	EntryBytesMax = 4 << 20
	// CommandBytesMax bounds one command: it must fit into an entry alone.
	CommandBytesMax = EntryBytesMax - 1024
	// PendingCommandsMax and PendingBytesMax bound the queue; beyond them Propose
	// fails with OVERLOADED. PendingCommandsMax is two seconds of load at 30,000
	// commands a second.
	PendingCommandsMax = 1 << 16
	PendingBytesMax    = 64 << 20
	// commandOverheadBytes is the framing of a command in an entry.
	commandOverheadBytes = 8
	// lightBytesMax is the size above which a command counts as bulk; see queue.
	lightBytesMax = 16 << 10

	// retryMin and retryMax bound the exponential backoff before a batch of
	// unknown outcome is proposed again. A change of leader ends the wait.
	retryMin = 2 * time.Millisecond
	retryMax = 100 * time.Millisecond

	// forwardsMax bounds the batches that a follower has in flight to the leader.
	// Several are allowed because the leader merges them into its entries, and a
	// batch that waited for its predecessor would miss an entry.
	forwardsMax = 4

	// promoteBehindMax is how many entries a server may lag and still be
	// promoted: a few AppendEntries requests, as are in flight under load.
	promoteBehindMax = 4 * transport.MaxAppendEntries

	snapshotTurns = 256
	// snapshotRetry is the pause after a failed snapshot.
	snapshotRetry = time.Minute
	// neededFactor is the factor by which the log may exceed its limits while
	// a follower still needs its entries.
	neededFactor = 4
	// quietDivisor divides LogLimits.Bytes while nearly nothing is appended.
	quietDivisor = 16
	// backlogWorkMax is how long the entries since the last snapshot may have taken to apply. A restart repeats that work.
	backlogWorkMax = time.Second
	// followerGrace is how long an erasure keeps the entries that another server lacks.
	followerGrace = 5 * time.Second
	// erasePauseMin is the first pause between two attempts to erase the log.
	erasePauseMin = 50 * time.Millisecond
	// lowDivisor divides LogLimits.Bytes while the disk is low. The result also bounds TrailingBytes.
	lowDivisor = 4
)

// LogLimits bounds the length of the log.
type LogLimits struct {
	// A snapshot is due when Entries entries or Bytes bytes have been appended
	// since the last snapshot.
	Entries, Bytes uint64
	// Up to Trailing entries, and about TrailingBytes of them, stay in the log after a
	// snapshot, so that a follower that was briefly away needs no snapshot. Most entries have
	// a few KiB, and the largest 4 MiB. A large snapshot keeps entries up to a tenth of its size.
	Trailing, TrailingBytes uint64
}

var defaultLogLimits = LogLimits{Entries: 8192, Bytes: 64 << 20, Trailing: 4096, TrailingBytes: 128 << 20}

// LogLimitsFor returns the default limits on a file system of the given size, which is 0 if it is unknown. On a small
// disk the log takes about a sixteenth.
func LogLimitsFor(diskBytes uint64) LogLimits {
	if diskBytes == 0 {
		return defaultLogLimits
	}
	return defaultLogLimits.atMost(diskBytes / 32)
}

func (l LogLimits) atMost(bytes uint64) LogLimits {
	l.Bytes, l.TrailingBytes = min(l.Bytes, bytes), min(l.TrailingBytes, bytes)
	return l
}
