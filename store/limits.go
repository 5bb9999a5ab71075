package store

import "github.com/baton-cluster/baton/internal/wire"

// applySetLimits changes cluster-wide limits. A byte budget or quota may be set below
// current usage; the sessions then keep their data but can only shrink.
func (s *Store) applySetLimits(c *wire.SetLimits, res *wire.Result) {
	budget, quotas, keys := s.byteBudget, s.quotas, c.GetKeyQuota()
	if c.GetByteBudget() != 0 {
		budget = c.GetByteBudget()
	}
	for i, q := range []*wire.Quota{c.GetIdentityQuota(), c.GetAddressQuota()} {
		if q != nil {
			quotas[i] = quotaOf(q)
		}
	}
	switch {
	case c.GetByteBudget() == 0 && c.GetIdentityQuota() == nil && c.GetAddressQuota() == nil && keys == nil, len(keys.GetPrefix()) > wire.KeyBytesMax:
		res.Code = wire.Code_BAD_REQUEST
	case keys != nil && !s.space.SetQuota(keys):
		res.Code = wire.Code_TOO_MANY
	case keys == nil && budget == s.byteBudget && quotas == s.quotas:
		res.Duplicate = true
	default:
		s.byteBudget, s.quotas = budget, quotas
		s.emitEvent(Event{Kind: EventCluster})
	}
}

// applyRaiseLevel enables the commands of a feature level. The level never falls,
// because rows may hold data that depends on it.
func (s *Store) applyRaiseLevel(c *wire.RaiseLevel, res *wire.Result) {
	switch {
	case c.GetLevel() == 0:
		res.Code = wire.Code_BAD_REQUEST
	case c.GetLevel() <= s.featureLevel:
		res.Duplicate = true
	default:
		s.featureLevel = c.GetLevel()
		s.emitEvent(Event{Kind: EventCluster})
	}
}
