package group

import (
	"time"

	"github.com/baton-cluster/baton/cluster/internal/transport"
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
	// lightBytesMax is the size above which a command counts as large ("bulk"). Large commands wait in a separate lane
	// of the queue, so that they do not delay small commands.
	lightBytesMax = 16 << 10

	// retryMin and retryMax bound the exponential backoff before a batch of
	// unknown outcome is proposed again. A change of leader ends the wait.
	retryMin = 2 * time.Millisecond
	retryMax = 100 * time.Millisecond

	// forwardsMax bounds the batches that a follower has in flight to the leader.
	// Several are allowed because the leader merges them into its entries, and a
	// batch that waited for its predecessor would miss an entry.
	forwardsMax = 4

	// promoteBehindMax is by how many entries a server's log may lag behind the commit index if the server is to get a
	// vote or the leadership. It allows for the few AppendEntries requests that are always in flight under load.
	promoteBehindMax = 4 * transport.MaxAppendEntries

	// snapshotTurns is the number of steps by which servers stagger their snapshots; see compactor.turn.
	snapshotTurns = 256
	// snapshotRetry is the pause after a failed snapshot.
	snapshotRetry = time.Minute
	// neededFactor is the factor by which the log may exceed its limits while
	// a follower still needs its entries.
	neededFactor = 4
	// quietDivisor lowers the threshold for a snapshot while the log is nearly idle: a snapshot is then due after
	// LogLimits.Bytes/quietDivisor bytes.
	quietDivisor = 16
	// backlogWorkMax bounds the time that a restart spends replaying the log: a snapshot is due once the entries since
	// the last snapshot have taken this long to apply.
	backlogWorkMax = time.Second
	// followerGrace is how long EraseLog spares entries that a lagging follower still needs. After that time the
	// entries are deleted, and the follower gets a snapshot instead.
	followerGrace = 5 * time.Second
	// erasePauseMin is how long EraseLog first waits for the trimmed log files to be deleted before it checks again.
	// The pause doubles with each attempt.
	erasePauseMin = 50 * time.Millisecond
	// lowDivisor shortens the log while the disk is low on free space: both LogLimits.Bytes and LogLimits.TrailingBytes
	// are then capped at the configured Bytes/lowDivisor.
	lowDivisor = 4
)

// LogLimits bounds the length of the log.
type LogLimits struct {
	// A snapshot is due when Entries entries or Bytes bytes have been appended
	// since the last snapshot.
	Entries, Bytes uint64
	// Trailing and TrailingBytes limit the number and the approximate size of the entries that stay in the log after a
	// snapshot, so that a follower that was briefly away needs no snapshot. Both limits are needed, because entries
	// range from a few KiB to 4 MiB. If a tenth of the snapshot's size is more than these limits allow, that much log
	// stays.
	Trailing, TrailingBytes uint64
}

var defaultLogLimits = LogLimits{Entries: 8192, Bytes: 64 << 20, Trailing: 4096, TrailingBytes: 128 << 20}

// LogLimitsFor returns the default limits for a file system of diskBytes bytes; pass 0 if the size is unknown. On a
// small disk the limits are lowered, so that the log takes about a sixteenth of the disk.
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
