package trust

import (
	"cmp"
	"context"
	"strconv"
	"strings"
	"unicode"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// describeBackupPart returns the kind, name and id of a part. A target's name includes its endpoint, because the thief's store
// may have a bucket with a familiar name.
func describeBackupPart(part wire.BackupPart) admin.LockOutItem {
	item := admin.LockOutItem{Kind: admin.KindBackupTarget, Name: cmp.Or(part.Value, "none"), ID: part.ID()}
	if part.IsKey {
		item.Kind = admin.KindBackupKey
	}
	if part.Endpoint != "" {
		item.Name += " at " + part.Endpoint
	}
	if part.SSEKey != "" {
		item.Name += " with the key " + part.SSEKey
	}
	if strings.ContainsFunc(item.Name, func(r rune) bool { return !unicode.IsPrint(r) }) { // it could hide its line in a terminal
		item.Name = strconv.Quote(item.Name)
	}
	return item
}

// decideBackupParts adds the target and the keys of backups to o.
func (p *plan) decideBackupParts(o *outcome) {
	for _, part := range p.backupParts {
		item := describeBackupPart(part)
		item.Action = admin.ActionKeep
		switch item.Why = p.suspicionOfMaker(part.Maker, p.trust.Credentials); {
		case p.vouched[item.ID]:
			item.Why = "on request"
		case item.Why != "":
			item.Action = admin.ActionRevoke
		}
		if item.Action == admin.ActionKeep {
			o.keptBackupParts = append(o.keptBackupParts, item.ID)
		}
		o.items = append(o.items, item)
	}
}

// pauseAttemptsMax bounds the attempts of pauseBackupsAtLevel2, each of which can lose against another change of the policy.
const pauseAttemptsMax = 4

var errPolicyChanges = wire.Errorf(
	wire.Code_CHANGE_MISMATCH,
	"the backup policy keeps changing, so the backups are not paused: check `baton settings`",
)

// pauseBackupsAtLevel2 revokes the parts of the backup policy whose ids are not in kept. Below wire.BackupMakersLevel that takes
// a command of its own.
func (r *Registry) pauseBackupsAtLevel2(ctx context.Context, kept []string) error {
	for range pauseAttemptsMax {
		var next *wire.BackupPolicy
		r.cfg.View(func(st *store.Reader) { next = store.PolicyAfterLockOut(st, kept) })
		if next == nil {
			return nil
		}
		res, err := r.cfg.Propose(
			ctx,
			&wire.Command{Kind: &wire.Command_SetBackupPolicy{SetBackupPolicy: &wire.SetBackupPolicy{Policy: next}}},
		)
		if err == nil {
			err = r.cfg.CatchUp(ctx)
		}
		if err != nil {
			return wire.Errorf(
				wire.Code_UNAVAILABLE,
				"the backups may not be paused: repeat the command, and check `baton settings` (%v)",
				err,
			)
		}
		if res[0].GetCode() == wire.Code_OK {
			return nil
		}
	}
	return errPolicyChanges
}
