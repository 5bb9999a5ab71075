package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// revokeBackupParts removes the backup policy's destination and encryption keys, except for those whose ids are in
// kept, and pauses backups if it has removed any. See PolicyAfterLockOut.
func revokeBackupParts(tx *state.Tx, kept []string) {
	if next := PolicyAfterLockOut(&tx.Reader, kept); next != nil {
		replaceBackupPolicy(tx, next)
	}
}

// PolicyAfterLockOut returns the backup policy that must hold after a lock-out, in which an operator shuts a stolen
// machine out of the cluster. The thief may have set parts of the policy: its target (the destination of backups) or an
// encryption key. So the result has only the parts whose ids are in kept, and is paused until an operator has set the
// other parts again. A node's command-line flags cannot end the pause.
//
// PolicyAfterLockOut returns nil if all parts are kept, so that the policy need not change.
func PolicyAfterLockOut(st *Reader, kept []string) *wire.BackupPolicy {
	old := st.BackupPolicy()
	isRevoked := func(part wire.BackupPart) bool { return !slices.Contains(kept, part.ID()) }
	if !slices.ContainsFunc(old.Parts(), isRevoked) {
		return nil
	}
	next := proto.CloneOf(old)
	next.Version++
	next.ByOperator = true
	next.Keys = nil
	next.Makers = &wire.BackupMakers{}
	next.Pause = &wire.BackupPause{NeedsTarget: old.GetPause().GetNeedsTarget(), NeedsKeys: old.GetPause().GetNeedsKeys()}
	for _, part := range old.Parts() {
		switch {
		case isRevoked(part) && part.IsKey:
			next.Pause.NeedsKeys = true
		case isRevoked(part):
			next.Pause.NeedsTarget = true
			next.RemoveTarget()
		case !part.IsKey:
			next.Makers.Target = part.Maker
		case part.Value == "":
			next.Makers.NoKeys = part.Maker
		default:
			next.Keys = append(next.Keys, part.Value)
			next.Makers.Keys = append(next.Makers.Keys, part.Maker)
		}
	}
	if !RecordsBackupMakers(st) {
		convertPauseToLevel2(next, old)
	}
	return next
}

// convertPauseToLevel2 rewrites next, a paused backup policy that replaces the policy old, so that it has only the
// fields that builds of feature level 2 know. Those builds have no field for a pause, so the policy loses its
// destination instead. If next has no encryption key left, it gets the keys of old back, because such a build would
// otherwise save its backups unencrypted. Later builds recognize the pause, and do not use those keys.
func convertPauseToLevel2(next, old *wire.BackupPolicy) {
	next.By = wire.PausedAtLevel2
	next.RemoveTarget()
	next.Makers, next.Pause = nil, nil
	if len(next.Keys) == 0 {
		next.Keys = old.Keys
	}
}
