package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare(
		(*wire.Command).GetSetBackupPolicy,
		applySetBackupPolicy,
		properties{2, afterInit, firstCellOnly, waitsForRecovery, followersAwait},
	)
}

// AllowsBackupPolicy reports whether all cells have the feature level for a policy. A cell below it could no longer copy the
// first cell's record.
func AllowsBackupPolicy(st *Reader) bool { return haveAllCellsLevel(st, 2) }

// RecordsBackupMakers is AllowsBackupPolicy for the makers and the pause of a policy.
func RecordsBackupMakers(st *Reader) bool { return haveAllCellsLevel(st, wire.BackupMakersLevel) }

// haveAllCellsLevel reports whether this cell has a feature level, and no other cell is known to have a lower one.
func haveAllCellsLevel(st *Reader, level uint32) bool {
	isBelow := func(r *wire.CellRecord) bool { return r.GetFeatureLevel() != 0 && r.GetFeatureLevel() < level }
	return st.FeatureLevel() >= level && !slices.ContainsFunc(st.Cells().Others(), isBelow)
}

// applySetBackupPolicy compares the version of an operator's policy, so that a delayed copy cannot undo a later change.
func applySetBackupPolicy(tx *state.Tx, c *wire.SetBackupPolicy, res *wire.Result) {
	if c.GetPolicy().Check() != nil {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	if isMakerOutdated(tx, c.GetMaker()) {
		res.Code = wire.Code_RETRY
		return
	}
	old, next := tx.BackupPolicy(), proto.CloneOf(c.GetPolicy())
	next.By = truncateNote(next.By)
	if !next.ByOperator {
		next = PolicyWithFlags(old, next)
		if next != old && (c.GetMaker() != nil || old.GetMakers() != nil) {
			next.RecordMakers(old, wire.BackupChange{Maker: truncateNote(c.GetMaker().GetId())})
		}
	}
	switch {
	case proto.Equal(old, next):
		res.Duplicate = true
	case next.GetVersion() != old.GetVersion()+1:
		res.Code = wire.Code_CHANGE_MISMATCH
	default:
		replaceBackupPolicy(tx, next)
		tx.Emit(Event{Kind: EventCluster})
	}
}

// PolicyWithFlags returns the policy after a node has offered its flags. That is old itself, unless the flags supply a
// target or keys that old lacks, and no operator has set old. So flags never weaken a policy, in whatever order the nodes
// start. old may be nil.
func PolicyWithFlags(old, flags *wire.BackupPolicy) *wire.BackupPolicy {
	addsTarget := old.GetTarget() == "" && flags.GetTarget() != ""
	addsKeys := len(old.GetKeys()) == 0 && len(flags.GetKeys()) > 0
	if old.GetByOperator() || !addsTarget && !addsKeys {
		return old
	}
	next := proto.CloneOf(flags)
	if old != nil && !addsTarget {
		next = proto.CloneOf(old)
	}
	next.Version, next.By, next.Keys = old.GetVersion()+1, flags.GetBy(), old.GetKeys()
	if addsKeys {
		next.Keys = flags.GetKeys()
	}
	return next
}

// adoptBackupPolicy copies the first cell's policy.
func adoptBackupPolicy(tx *state.Tx, p *wire.BackupPolicy) {
	if p != nil && !proto.Equal(p, tx.BackupPolicy()) {
		replaceBackupPolicy(tx, p)
	}
}

// replaceBackupPolicy stores a policy. Another target starts from nothing, as does one whose pause has ended. Other keys get
// a new base, so that they alone can restore the present state.
func replaceBackupPolicy(tx *state.Tx, next *wire.BackupPolicy) {
	old := tx.BackupPolicy()
	state.BackupPolicies.Put(tx, next)
	switch {
	case !old.HasSameTarget(next), old.Uploads() != next.Uploads():
		resetArchive(tx, tx.UnixUS())
	case tx.Archive() != nil && !slices.Equal(old.GetKeys(), next.GetKeys()):
		update(tx, state.Archives, tx.Archive(), func(a *wire.ArchiveProgress) { a.Epoch, a.BaseIndex = tx.Index(), 0 })
	}
}

// beginNewChain is the part of RecoverAsNewCluster that concerns backups. The new log has an archive of its own.
func beginNewChain(tx *state.Tx, b Recovery) {
	if b.PredatesLockOut {
		revokeBackupParts(tx, nil)
	}
	if old := tx.BackupPolicy(); old != nil && b.NoBackups {
		update(tx, state.BackupPolicies, old, func(p *wire.BackupPolicy) {
			p.Version++
			p.Target, p.Endpoint = "", ""
			p.ByOperator, p.By = true, truncateNote(b.By)
			if p.Makers != nil {
				p.Makers.Target = ""
			}
			if old.GetBy() == wire.PausedAtLevel2 { // its keys are still in doubt
				p.By = old.By
			}
		})
	}
	resetArchive(tx, b.WallUS)
}
