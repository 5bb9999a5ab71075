package state

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// PositionBits is the number of low bits of a position (see CommandPosition) that hold the command's index within its
// entry. The higher bits hold the log index. This limits an entry to wire.EntryCommandsMax commands.
const PositionBits = 12

// CommandPosition returns a command's position: one number that orders all commands of the log. It combines the log
// index of the entry with the command's place in that entry, counted from 0.
func CommandPosition(index uint64, place int) uint64 { return index<<PositionBits | uint64(place) }

// progress holds the counters that change with nearly every entry.
type progress struct {
	position uint64 // the position of the last command, or of the last change of Raft's configuration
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

// Position returns the log position (see CommandPosition) of the command that is being applied or, between entries, of
// the last applied command.
func (r *Reader) Position() uint64 { return r.progress.position }

// TimeUS returns the log time in microseconds.
func (r *Reader) TimeUS() uint64 { return r.progress.timeUS }

// EntryTimeUS returns the time that leaders stamp on entries, in microseconds. It is log time without the jumps that
// make up for outages, so it stands still while the cluster is down.
func (r *Reader) EntryTimeUS() uint64 { return r.TimeUS() - r.JumpedUS() }

// Times returns the current values of both clocks of the log: TimeUS and EntryTimeUS.
func (r *Reader) Times() table.Times {
	return table.Times{table.LogTime: r.TimeUS(), table.EntryTime: r.EntryTimeUS()}
}

// Epochs returns the last value of the counter that epochs and incarnations share (S1).
func (r *Reader) Epochs() uint64 { return r.progress.epochs }

// AllocateEpoch increments the counter that epochs and incarnations share, and returns the new value.
func (tx *Tx) AllocateEpoch() uint64 {
	tx.progress.epochs++
	return tx.progress.epochs
}

// RaiseEpochs sets the counter that epochs and incarnations share to n, unless it is already higher.
func (tx *Tx) RaiseEpochs(n uint64) { tx.progress.epochs = max(tx.progress.epochs, n) }

// SkipToOwnFirstEpoch advances the epoch counter until the next epoch, modulo wire.CellsMax, equals this cell's id.
// Call it before opening a session. The epoch in which a session was opened identifies the session in other tables, and
// this way no two cells use the same one (C5). It does nothing in a cluster that has never had a second cell.
func (tx *Tx) SkipToOwnFirstEpoch() {
	if tx.cell != nil {
		tx.progress.epochs += (uint64(tx.Cells().ID()) - (tx.progress.epochs + 1)) % wire.CellsMax
	}
}

// AdvanceTime adds the given microseconds to log time, for example for the jump after an outage. Normally log time
// advances only through the time stamps of entries.
func (tx *Tx) AdvanceTime(us uint64) { tx.progress.timeUS += us }
