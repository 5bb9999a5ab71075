package wire

import "time"

// DiskState says how much space a node's disk has. A higher state is worse.
type DiskState uint32

const (
	DiskOK DiskState = iota
	// DiskLow means that the free space is below the node's reserve.
	DiskLow
	// DiskFull means that the node appends nothing to its log, and serves no session.
	DiskFull
)

const (
	// EraseWithinDefault is how long deleted data may stay in the files of a running node (P10).
	EraseWithinDefault = 24 * time.Hour
	// EraseWithinMin and EraseWithinMax bound what an operator may choose instead.
	EraseWithinMin = 30 * time.Second
	EraseWithinMax = 365 * 24 * time.Hour

	// OverdraftRecordBytesMax bounds the charge of an idempotency record that a deletion may store beyond a budget.
	OverdraftRecordBytesMax = 1 << 10
)
