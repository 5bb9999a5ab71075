package store

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// apiTokens is the table of API tokens. It is immutable, and so are its tokens: each change
// builds a new table. It is not charged to the byte budget.
type apiTokens struct {
	list         []*wire.APIToken // sorted by name
	byHash       map[string]*wire.APIToken
	appPrefixes  []string
	nextExpiryUS uint64 // 0 if no token expires
	sum          uint64 // hash of list
}

func newAPITokens(list []*wire.APIToken) apiTokens {
	if len(list) == 0 {
		return apiTokens{}
	}
	table := apiTokens{list: list, byHash: make(map[string]*wire.APIToken, len(list))}
	var h hasher
	for _, t := range list {
		table.byHash[string(t.Hash)] = t
		if t.Role == wire.TokenRole_TOKEN_ROLE_APP {
			table.appPrefixes = append(table.appPrefixes, t.Prefix)
		}
		if t.ExpiresUs != 0 && (table.nextExpiryUS == 0 || t.ExpiresUs < table.nextExpiryUS) {
			table.nextExpiryUS = t.ExpiresUs
		}
		h.addString(t.Name)
		h.addBytes(t.Hash)
		h.addUint64(uint64(t.Role))
		h.addString(t.Prefix)
		h.addUint64(uint64(t.Permission))
		h.addUint64(t.ExpiresUs)
		h.addUint64(uint64(t.WallUs))
		h.addString(t.By)
	}
	table.sum = h.sum()
	return table
}

// search returns the index in list at which a token of that name is, or would be.
func (table apiTokens) search(name string) (i int, found bool) {
	return slices.BinarySearchFunc(table.list, name, func(t *wire.APIToken, name string) int { return strings.Compare(t.Name, name) })
}

// loadAPITokens builds the table from a snapshot. ok is false if list is not a valid table.
func loadAPITokens(list []*wire.APIToken) (table apiTokens, ok bool) {
	for i, t := range list {
		if t.Check() != nil || i > 0 && list[i-1].Name >= t.Name {
			return table, false
		}
	}
	table = newAPITokens(list)
	return table, len(list) <= wire.APITokensMax && len(table.byHash) == len(list)
}

// APITokens returns all API tokens, sorted by name. The caller must not modify them.
func (s *Store) APITokens() []*wire.APIToken { return s.apiTokens.list }

// APITokenByHash returns the token with the given wire.HashAPIToken, or nil if it is unknown,
// revoked or expired. The caller must not modify it.
func (s *Store) APITokenByHash(hash []byte) *wire.APIToken { return s.apiTokens.byHash[string(hash)] }

// APITokenByName is like APITokenByHash for a token's name.
func (s *Store) APITokenByName(name string) *wire.APIToken {
	if i, ok := s.apiTokens.search(name); ok {
		return s.apiTokens.list[i]
	}
	return nil
}

// HasAppToken reports whether the prefix of an app's token covers a session id.
func (s *Store) HasAppToken(session string) bool {
	return slices.ContainsFunc(s.apiTokens.appPrefixes, func(prefix string) bool { return strings.HasPrefix(session, prefix) })
}

func (s *Store) applyCreateAPIToken(c *wire.CreateAPIToken, res *wire.Result) {
	t, list := c.GetToken(), s.apiTokens.list
	i, nameUsed := s.apiTokens.search(t.GetName())
	switch old := s.APITokenByHash(t.GetHash()); {
	case t.Check() != nil:
		res.Code = wire.Code_BAD_REQUEST
	case old != nil && old.Name == t.Name && old.Role == t.Role && old.Prefix == t.Prefix && old.Permission == t.Permission:
		res.Duplicate = true
	case old != nil || nameUsed:
		res.Code = wire.Code_NAME_IN_USE
	case len(list) >= wire.APITokensMax:
		res.Code = wire.Code_TOO_MANY
	default:
		t = &wire.APIToken{Name: t.Name, Hash: t.Hash, Role: t.Role, Prefix: t.Prefix, Permission: t.Permission, WallUs: s.wallUS, By: truncateNote(t.By)}
		if c.GetLifeUs() != 0 {
			t.ExpiresUs = saturatingAdd(s.timeUS, c.GetLifeUs())
		}
		s.setAPITokens(slices.Insert(slices.Clone(list), i, t))
	}
}

func (s *Store) applyRevokeAPIToken(c *wire.RevokeAPIToken, res *wire.Result) {
	switch old := s.APITokenByHash(c.GetHash()); {
	case len(c.GetHash()) != wire.HashBytes:
		res.Code = wire.Code_BAD_REQUEST
	case old == nil:
		res.Duplicate = true
	default:
		s.setAPITokens(slices.DeleteFunc(slices.Clone(s.apiTokens.list), func(t *wire.APIToken) bool { return t == old }))
	}
}

func (s *Store) sweepAPITokens() {
	expired := func(us uint64) bool { return us != 0 && us <= s.timeUS }
	if expired(s.apiTokens.nextExpiryUS) {
		s.setAPITokens(slices.DeleteFunc(slices.Clone(s.apiTokens.list), func(t *wire.APIToken) bool { return expired(t.ExpiresUs) }))
	}
}

func (s *Store) setAPITokens(list []*wire.APIToken) {
	s.apiTokens = newAPITokens(list)
	s.emitEvent(Event{Kind: EventAPITokens})
}
