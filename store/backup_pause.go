package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// revokeBackupParts applies PolicyAfterLockOut.
func revokeBackupParts(tx *state.Tx, kept []string) {
	if next := PolicyAfterLockOut(&tx.Reader, kept); next != nil {
		replaceBackupPolicy(tx, next)
	}
}

// PolicyAfterLockOut returns the backup policy without the parts whose ids are not in kept, and paused until an operator has
// set those parts again. It returns nil if all parts are kept. The flags of nodes cannot end the pause.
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
			next.Target, next.Endpoint = "", ""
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

// convertPauseToLevel2 expresses the pause of next with the fields that builds of feature level 2 know. If no key remains, it
// puts back the keys of old, because such a build would otherwise save its backups unencrypted. Later builds use none of them.
func convertPauseToLevel2(next, old *wire.BackupPolicy) {
	next.By = wire.PausedAtLevel2
	next.Target, next.Endpoint = "", ""
	next.Makers, next.Pause = nil, nil
	if len(next.Keys) == 0 {
		next.Keys = old.Keys
	}
}
