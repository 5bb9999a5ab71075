package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// An erasure has two parts (P10). Its sweep removes the copies of deleted data from the replicated state. Then each node
// removes from its own files what was deleted up to the sweep's last entry.

func init() {
	declare((*wire.Command).GetBeginErasure, applyBeginErasure, properties{2, afterInit, anyCell, runsInRecovery, followersLag})
	declare((*wire.Command).GetSweepErasure, applySweepErasure, properties{2, afterInit, anyCell, runsInRecovery, followersLag})
}

// The stages of a sweep, in their order. The numbers are stored.
const (
	sweepRecords = iota
	sweepLastPushes
	sweepNodeReplies
	// The answers to Redis gateways come last. That stage also waits for the rows of ended handoffs, of which each entry removes some.
)

// applyBeginErasure may be applied twice: the second copy begins the sweep again.
func applyBeginErasure(tx *state.Tx, c *wire.BeginErasure, _ *wire.Result) {
	old := tx.Erasure()
	state.Erasures.Put(tx, &wire.Erasure{
		Begun: tx.Position(), BegunUs: tx.TimeUS(), CutoffUs: state.TimeLeft(tx.EntryTimeUS(), c.GetSpareUs()),
		Swept: old.GetSwept(), SweptUs: old.GetSweptUs(), SweptIndex: old.GetSweptIndex(),
	})
}

func applySweepErasure(tx *state.Tx, c *wire.SweepErasure, res *wire.Result) {
	old := tx.Erasure()
	if old.GetBegun() != c.GetBegun() || old.GetSwept() == old.GetBegun() {
		res.Duplicate = true
		return
	}
	update(tx, state.Erasures, old, func(e *wire.Erasure) {
		switch e.Stage {
		case sweepRecords:
			e.Next = tx.EraseRecords(e.Next, e.CutoffUs)
		case sweepLastPushes:
			e.Next = tx.EraseLastPushes(e.Next, e.CutoffUs)
		case sweepNodeReplies:
			e.Next = tx.EraseNodeReplies(e.Next)
		default:
			if !tx.HasVoidRows() && tx.Keyspace().EraseAnswers(e.Begun) {
				e.Swept, e.SweptUs, e.SweptIndex = e.Begun, e.BegunUs, tx.Index()
			}
			return
		}
		if e.Next == nil {
			e.Stage++
		}
	})
}
