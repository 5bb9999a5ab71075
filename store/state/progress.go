package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// PositionBits is the number of low bits of a position that hold the command's index within its entry. The higher bits
// hold the log index. wire.EntryCommandsMax follows from it.
const PositionBits = 12

// CommandPosition returns the position of a command, given the log index of its entry and its place (from 0) in the entry.
func CommandPosition(index uint64, place int) uint64 { return index<<PositionBits | uint64(place) }

// progress holds the counters that change with nearly every entry.
type progress struct {
	position uint64 // of the last command, or of the last change of servers
	timeUS   uint64 // log time
	// epochs is the counter behind epochs, incarnations and the ids of messages. Invariant: it only rises, and no epoch or
	// incarnation in the tables is above it (S1).
	epochs uint64
}

// ProgressID is the id of the table whose only row changes with each entry.
const ProgressID = 4

var progressTable = table.Declare(&table.Table[progress]{
	ID: ProgressID, Name: "progress", Key: singleton[progress],
	Code: func(p *progress, c *table.Coder) {
		c.Uint(&p.position)
		c.Uint(&p.timeUS)
		c.Uint(&p.epochs)
	},
})

// Index returns the log index of the last applied entry.
func (r *Reader) Index() uint64 { return r.progress.position >> PositionBits }

// Position returns the position of the present command, or of the last one.
func (r *Reader) Position() uint64 { return r.progress.position }

// TimeUS returns the log time in microseconds.
func (r *Reader) TimeUS() uint64 { return r.progress.timeUS }

// EntryTimeUS returns log time without its jumps.
func (r *Reader) EntryTimeUS() uint64 { return r.TimeUS() - r.JumpedUS() }

// Times returns log time and the time of entries.
func (r *Reader) Times() table.Times {
	return table.Times{table.LogTime: r.TimeUS(), table.EntryTime: r.EntryTimeUS()}
}

// Epochs returns the last value of the counter that epochs and incarnations share (S1).
func (r *Reader) Epochs() uint64 { return r.progress.epochs }

// AllocateEpoch returns the next value of that counter.
func (tx *Tx) AllocateEpoch() uint64 {
	tx.progress.epochs++
	return tx.progress.epochs
}

// RaiseEpochs sets that counter to n, if n is higher.
func (tx *Tx) RaiseEpochs(n uint64) { tx.progress.epochs = max(tx.progress.epochs, n) }

// SkipToOwnFirstEpoch advances that counter until its next value is in this cell's residue class. So no two cells give
// sessions the same first epoch, by which other tables refer to them (C5).
func (tx *Tx) SkipToOwnFirstEpoch() {
	if tx.cell != nil {
		tx.progress.epochs += (uint64(tx.Cells().ID()) - (tx.progress.epochs + 1)) % wire.CellsMax
	}
}

// AdvanceTime moves log time ahead without an entry's time stamp.
func (tx *Tx) AdvanceTime(us uint64) { tx.progress.timeUS += us }
