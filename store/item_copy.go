package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetCopyItems, applyCopyItems, properties{1, afterInit, anyCell, waitsForRecovery, followersLag})
}

// applyCopyItems leaves the session's header alone, so its owner does not notice the copy (S3).
func applyCopyItems(tx *state.Tx, c *wire.CopyItems, res *wire.Result) {
	id, h := c.GetSession(), c.GetHandoff()
	switch p := tx.Cells().ItemCopy(id); {
	case !isSameHandoff(tx.Cells().Own().GetOutgoing(), h) || !h.Contains(wire.SlotOf(id)):
		res.Code = wire.Code_HANDOFF_ENDED
	case !tx.HasSession(id): // the last changes of an exported session stay as they are, because they are read in parts
		res.Code = tx.MissingSessionCode(id)
	case c.GetCopy() == 0 && p == nil:
		tx.BeginItemCopy(id)
	case c.GetCopy() == 0:
		res.Duplicate = true
	case p == nil || p.Began != c.GetCopy():
		res.Code = wire.Code_CHANGE_MISMATCH
	default:
		tx.SettlePiece(p, c)
	}
}
