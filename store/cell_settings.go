package store

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The settings of a cluster change only in its first cell, whose record carries them. Each other cell copies them into
// its own tables, so it serves while the first cell is down. For revocations see copyRevocations.

// adoptSettings copies the cluster's settings, such as keys, API tokens and limits, from the record r that another cell
// has published into this cell's tables. It does nothing unless r is the record of the first cell, in which all
// settings are made. The caller has validated r.
func adoptSettings(tx *state.Tx, r *wire.CellRecord) {
	p := r.GetSettings()
	if r.GetId() != wire.FirstCell || p == nil {
		return
	}
	// The times in the settings are in the first cell's log time. Convert them by way of Unix time.
	shift := r.GetUnixOffsetUs() - tx.UnixOffsetUS()
	localTime := func(us uint64) uint64 {
		switch {
		case us == 0:
			return 0
		case shift < 0:
			return max(1, state.TimeLeft(us, uint64(-shift)))
		}
		return state.SaturatingAdd(us, uint64(shift))
	}
	adoptTrust(tx, p.GetTrust())
	adoptKeys(tx, p.GetKeys(), localTime)
	adoptAPITokens(tx, p.GetApiTokens(), localTime)
	adoptLimits(tx, p)
	adoptBackupPolicy(tx, p.GetBackupPolicy())
}

func adoptTrust(tx *state.Tx, t *wire.Trust) {
	if t != nil && !proto.Equal(t, tx.Trust()) {
		tx.SetTrust(t)
		tx.EmitCopied(state.Event{Kind: state.EventKeys})
	}
}

func adoptKeys(tx *state.Tx, keys []*wire.KeyGeneration, localTime func(uint64) uint64) {
	if slices.EqualFunc(keys, tx.Keyring(), func(a, b *wire.KeyGeneration) bool {
		return a.Generation == b.Generation && bytes.Equal(a.Root, b.Root)
	}) {
		return
	}
	tx.UpdateCluster(func(row *wire.ClusterRow) {
		row.Keys = nil
		for _, g := range keys {
			g = proto.CloneOf(g)
			g.MadeUs, g.ReplacedUs = localTime(g.MadeUs), localTime(g.ReplacedUs)
			row.Keys = append(row.Keys, g)
		}
	})
	tx.EmitCopied(state.Event{Kind: state.EventKeys})
}

func adoptAPITokens(tx *state.Tx, list []*wire.APIToken, localTime func(uint64) uint64) {
	var valid []*wire.APIToken
	for _, t := range list {
		t = proto.CloneOf(t)
		if t.ExpiresUs = localTime(t.ExpiresUs); t.ExpiresUs == 0 || t.ExpiresUs > tx.TimeUS() {
			valid = append(valid, t)
		}
	}
	if !slices.EqualFunc(valid, tx.APITokens(), func(a, b *wire.APIToken) bool { return proto.Equal(a, b) }) {
		tx.ChangeAPITokens(tx.APITokens(), valid)
		tx.EmitCopied(state.Event{Kind: state.EventAPITokens})
	}
}

func adoptLimits(tx *state.Tx, p *wire.Settings) {
	old, _ := tx.KeyQuotas()
	for _, q := range old {
		if !slices.ContainsFunc(p.GetKeyQuotas(), func(now *wire.KeyQuota) bool { return now.GetPrefix() == q.GetPrefix() }) {
			tx.Keyspace().SetQuota(&wire.KeyQuota{Prefix: q.GetPrefix()})
		}
	}
	for _, q := range p.GetKeyQuotas() {
		tx.Keyspace().SetQuota(&wire.KeyQuota{Prefix: q.GetPrefix(), Bytes: q.GetBytes()})
	}
	next := limits{
		p.GetRedisBudget(), p.GetDiskBudget(), state.ClampLease(p.GetLeaseUs()), p.GetItemBytesMax(), p.GetEraseWithinUs(),
		p.GetIdentityQuota(), p.GetAddressQuota(), p.GetTuning(), p.GetAccess(),
	}
	if next.set(tx) {
		tx.EmitCopied(state.Event{Kind: state.EventCluster})
	}
}
