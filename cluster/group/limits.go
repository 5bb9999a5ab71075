package group

import (
	"time"

	"github.com/baton-cluster/baton/internal/transport"
)

const (
	// EntryBytesMax is the size of the largest entry that a state machine must encode.
	EntryBytesMax = 4 << 20
	// CommandBytesMax bounds one command: it must fit into an entry alone.
	CommandBytesMax = EntryBytesMax - 1024
	// PendingCommandsMax and PendingBytesMax bound the queue. At
	// 30,000 commands a second the first is two seconds' worth; beyond it
	// Propose answers OVERLOADED.
	PendingCommandsMax = 1 << 16
	PendingBytesMax    = 64 << 20
	// commandOverheadBytes is the framing of a command in an entry.
	commandOverheadBytes = 8

	// retryMin and retryMax bound the pause before a batch of unknown outcome is
	// proposed again; it doubles from one to the other. A change of leader ends
	// it.
	retryMin = 2 * time.Millisecond
	retryMax = 100 * time.Millisecond

	// forwardsMax bounds the batches that a node has in progress to the leader. They
	// cost little and share its entries: one that waited here for the one before
	// would miss an entry.
	forwardsMax = 4

	// promoteBehindMax is how many entries a server may lack and still get a vote:
	// the entries in flight under load, a few requests' worth.
	promoteBehindMax = 4 * transport.MaxAppendEntries

	snapshotTurns = 256
	// snapshotRetry is how long after one that failed the next is tried.
	snapshotRetry = time.Minute
	// snapshotPatience: so many times as much log may gather while another server needs it.
	snapshotPatience = 4
)

// LogLimits bounds the length of the log.
type LogLimits struct {
	// A snapshot is due when this many entries, or this many bytes of them, have
	// come since the last, and half as many bytes as that has.
	Entries, Bytes uint64
	// Up to Trailing entries, and about TrailingBytes of them, stay in the log after a
	// snapshot, so that a follower that was briefly away needs no snapshot. Most entries have
	// a few KiB, and the largest 4 MiB.
	Trailing, TrailingBytes uint64
}

var defaultLogLimits = LogLimits{Entries: 8192, Bytes: 64 << 20, Trailing: 4096, TrailingBytes: 256 << 20}
