package store

import (
	"bytes"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func init() {
	declare((*wire.Command).GetSetTrust, applySetTrust, properties{1, afterInit, firstCellOnly, runsInRecovery, followersAwait})
}

// applySetTrust compares the version, so that a delayed copy cannot undo a revocation. Package trust decides the content.
func applySetTrust(tx *state.Tx, c *wire.SetTrust, res *wire.Result) {
	lockOut, keys := c.GetLockOut(), c.GetLockOut().GetKeys()
	switch {
	case c.GetTrust() == nil || !state.IsValidTrust(c.GetTrust()),
		lockOut != nil && (!validLabel(keys.GetNonce()) || len(keys.GetRoot()) != wire.WrappedRootBytes):
		res.Code = wire.Code_BAD_REQUEST
	case c.GetTrust().GetVersion() != tx.Trust().GetVersion()+1,
		lockOut != nil && keys.GetGeneration() != tx.NextKeyringGeneration():
		res.Code = wire.Code_RETRY
	default:
		tx.SetTrust(c.GetTrust())
		if lockOut != nil {
			applyLockOut(tx, lockOut)
		}
		tx.Emit(Event{Kind: EventKeys})
	}
}

// applyLockOut removes the keys and tokens that the locked-out machine may know. The command lists the API tokens that
// stay, so a token that was created after the lock-out was planned is removed as well. So is such a part of the backup policy.
func applyLockOut(tx *state.Tx, c *wire.LockOut) {
	keys := c.GetKeys()
	tx.UpdateCluster(func(row *wire.ClusterRow) {
		row.Keys = []*wire.KeyGeneration{{
			Generation: keys.GetGeneration(), Root: keys.GetRoot(), Nonce: keys.GetNonce(), Kinds: wire.KeyKindsAll,
			MadeUs: tx.TimeUS(), WallUs: tx.WallUS(), By: truncateNote(keys.GetBy()),
		}}
	})
	for _, t := range tx.JoinTokens() { // also used tokens, because their nodes may repeat the request
		state.JoinTokens.Delete(tx, t)
	}
	revoked := slices.DeleteFunc(slices.Clone(tx.APITokens()), func(t *wire.APIToken) bool {
		return slices.ContainsFunc(c.GetKeptTokens(), func(hash []byte) bool { return bytes.Equal(hash, t.GetHash()) })
	})
	tx.ChangeAPITokens(revoked, nil)
	tx.Emit(Event{Kind: EventAPITokens})
	if kept := c.GetKeptBackupParts(); kept != nil {
		revokeBackupParts(tx, kept.GetIds())
	}
}

// isMakerOutdated reports whether the maker of a token or of a backup policy was admitted by a node that did not know the last lock-out.
func isMakerOutdated(tx *state.Tx, m *wire.Maker) bool {
	return tx.Trust().GetSuccession().HasReplaced(m.GetAuthority())
}

// CredentialsIn returns the records of credentials that a command carries: its own, or those of the first cell.
func CredentialsIn(c *wire.Command) []*wire.Credential {
	list := slices.Concat(
		c.GetSetTrust().GetTrust().GetCredentials(),
		c.GetReconcileCell().GetFormer().GetSettings().GetTrust().GetCredentials(),
	)
	for _, r := range c.GetCopyRoster().GetRecords() {
		list = append(list, r.GetSettings().GetTrust().GetCredentials()...)
	}
	return list
}
