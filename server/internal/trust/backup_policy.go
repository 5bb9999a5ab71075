package trust

import (
	"cmp"
	"strconv"
	"strings"
	"unicode"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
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
