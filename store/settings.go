package store

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// The settings of a cluster change only in its first cell, whose record carries them. Each other cell copies them
// into its own tables, so it serves while the first cell is down. For revocations see identity_revocations.go.

// changesSettings reports whether only the first cell may apply c.
func changesSettings(c *wire.Command) bool {
	switch k := c.GetKind().(type) {
	case *wire.Command_SetLimits, *wire.Command_SetLease, *wire.Command_RotateKeys,
		*wire.Command_CreateApiToken, *wire.Command_RevokeApiToken,
		*wire.Command_MakeJoinToken, *wire.Command_UseJoinToken, *wire.Command_RevokeJoinToken:
		return true
	case *wire.Command_Revoke:
		return k.Revoke.GetSession() == ""
	case *wire.Command_LiftRevocation:
		return k.LiftRevocation.GetSession() == ""
	}
	return false
}

// settings returns the settings for the first cell's record.
func (s *Store) settings() *wire.Settings {
	keyQuotas, _ := s.KeyQuotas()
	for _, q := range keyQuotas {
		q.Next = 0 // each cell counts its own keys
	}
	return &wire.Settings{
		Keys: s.Keyring(), ApiTokens: s.apiTokens.list, ByteBudget: s.byteBudget, LeaseUs: s.leaseUS,
		IdentityQuota: s.quotas[0].proto(), AddressQuota: s.quotas[1].proto(), KeyQuotas: keyQuotas,
		RevocationsSum: s.identityRevocations.sum,
	}
}

func isValidSettings(p *wire.Settings) bool {
	_, validKeys := loadKeyring(p.GetKeys())
	_, validTokens := loadAPITokens(p.GetApiTokens())
	return p == nil || validKeys && validTokens && p.GetByteBudget() != 0
}

// unixOffsetUS returns Unix time minus log time. A jump of log time does not change it.
//
// Settings convert their times with it. Time left would end early in a cell that copies them between an outage
// and the jump for it, and late if a third cell has kept the record for a while.
func (s *Store) unixOffsetUS() int64 {
	if s.wallClock == nil {
		return s.wallUS - int64(s.timeUS)
	}
	return s.wallClock.GetOffsetUs() - int64(s.JumpedUS())
}

// adoptSettings replaces this cell's settings by those of a valid record, if it is the first cell's. It bypasses
// emitEvent, because this cell's record does not change.
func (s *Store) adoptSettings(r *wire.CellRecord) {
	p := r.GetSettings()
	if r.GetId() != wire.FirstCell || p == nil {
		return
	}
	shift := r.GetUnixOffsetUs() - s.unixOffsetUS()
	localTime := func(us uint64) uint64 {
		switch {
		case us == 0:
			return 0
		case shift < 0:
			return max(1, timeLeft(us, uint64(-shift)))
		}
		return saturatingAdd(us, uint64(shift))
	}
	s.adoptKeys(p.GetKeys(), localTime)
	s.adoptAPITokens(p.GetApiTokens(), localTime)
	s.adoptLimits(p)
}

func (s *Store) adoptKeys(list []*wire.KeyGeneration, localTime func(uint64) uint64) {
	keys, _ := loadKeyring(list)
	if slices.EqualFunc(keys, s.keys, func(a, b generation) bool { return a.number == b.number && string(a.root) == string(b.root) }) {
		return
	}
	for i := range keys {
		keys[i].madeUS, keys[i].replacedUS = localTime(keys[i].madeUS), localTime(keys[i].replacedUS)
	}
	s.keys = keys
	s.events = append(s.events, Event{Kind: EventKeys})
}

func (s *Store) adoptAPITokens(list []*wire.APIToken, localTime func(uint64) uint64) {
	var valid []*wire.APIToken
	for _, t := range list {
		t = proto.CloneOf(t)
		if t.ExpiresUs = localTime(t.ExpiresUs); t.ExpiresUs == 0 || t.ExpiresUs > s.timeUS {
			valid = append(valid, t)
		}
	}
	if table := newAPITokens(valid); table.sum != s.apiTokens.sum {
		s.apiTokens = table
		s.events = append(s.events, Event{Kind: EventAPITokens})
	}
}

func (s *Store) adoptLimits(p *wire.Settings) {
	old, _ := s.KeyQuotas()
	for _, q := range old {
		if !slices.ContainsFunc(p.GetKeyQuotas(), func(now *wire.KeyQuota) bool { return now.GetPrefix() == q.GetPrefix() }) {
			s.space.SetQuota(&wire.KeyQuota{Prefix: q.GetPrefix()})
		}
	}
	for _, q := range p.GetKeyQuotas() {
		s.space.SetQuota(&wire.KeyQuota{Prefix: q.GetPrefix(), Bytes: q.GetBytes()})
	}
	quotas, lease := [2]quota{quotaOf(p.GetIdentityQuota()), quotaOf(p.GetAddressQuota())}, clampLease(p.GetLeaseUs())
	if s.byteBudget != p.GetByteBudget() || s.quotas != quotas || s.leaseUS != lease {
		s.byteBudget, s.quotas, s.leaseUS = p.GetByteBudget(), quotas, lease
		s.events = append(s.events, Event{Kind: EventCluster})
	}
}
