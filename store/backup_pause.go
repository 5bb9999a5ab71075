package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// revokeBackupParts changes the backup policy after a lock-out, in which an operator shuts a stolen
// machine out of the cluster. The thief may have set parts of the policy: its target (the destination of backups) or an
// encryption key. So the policy retains only the parts whose ids are in kept, and is paused until an operator has set the
// other parts again. A node's command-line flags cannot end the pause.
//
// revokeBackupParts does nothing if all parts are kept.
func revokeBackupParts(tx *state.Tx, kept []string) {
	old := tx.BackupPolicy()
	isRevoked := func(part wire.BackupPart) bool { return !slices.Contains(kept, part.ID()) }
	if !slices.ContainsFunc(old.Parts(), isRevoked) {
		return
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
	replaceBackupPolicy(tx, next)
}
