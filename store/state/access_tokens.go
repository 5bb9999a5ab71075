package state

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// JoinTokens holds the tokens with which new nodes get their certificates, by id. Each token admits a fixed number of
// nodes, because the theft of a token without such a limit would go unnoticed. Invariant: a token has at most that many
// uses, and only a token with uses left can be revoked.
var JoinTokens = table.Declare(&table.Table[wire.JoinToken]{
	ID: 74, Name: "join tokens", Code: table.Message[wire.JoinToken], Cached: true,
	Key: func(k table.Key, t *wire.JoinToken) table.Key { return k.Tail(string(t.GetId())) },
	Valid: func(t *wire.JoinToken) bool {
		isIncomplete := func(u *wire.JoinTokenUse) bool { return u.GetName() == "" || len(u.GetKeyHash()) != wire.HashBytes }
		return len(t.GetId()) == wire.IDBytes && len(t.GetSecretHash()) == wire.HashBytes && AreValidJoinNodes(t.GetNodes(), t.GetName()) &&
			len(t.GetUses()) <= int(t.GetNodes()) && !slices.ContainsFunc(t.GetUses(), isIncomplete) && !(IsUsedUp(t) && t.GetRevoked())
	},
	Expiry: &table.Expiry[wire.JoinToken]{At: func(t *wire.JoinToken) *uint64 { return &t.ExpiresUs }, GraceUS: wire.JoinTokenMemoryUS},
})

// AreValidJoinNodes reports whether a join token may admit the given number of nodes. A token that is tied to a node's
// name admits exactly one. With an empty name it may admit up to wire.JoinTokenNodesMax.
func AreValidJoinNodes(nodes uint32, name string) bool {
	if name != "" {
		return nodes == 1
	}
	return nodes >= 1 && nodes <= wire.JoinTokenNodesMax
}

// IsUsedUp reports whether a join token has no use left.
func IsUsedUp(t *wire.JoinToken) bool { return len(t.GetUses()) >= int(t.GetNodes()) }

// JoinTokens returns all join tokens, sorted by id, including those that are used up, revoked or recently expired.
func (r *Reader) JoinTokens() []*wire.JoinToken { return slices.Collect(JoinTokens.All(r)) }

// apiTokens holds the API tokens by name. They are not charged to the disk budget.
var apiTokens = table.Declare(&table.Table[wire.APIToken]{
	ID: 75, Name: "API tokens", Code: table.Message[wire.APIToken],
	Key:   func(k table.Key, t *wire.APIToken) table.Key { return k.Tail(t.GetName()) },
	Valid: func(t *wire.APIToken) bool { return t.Check() == nil },
	Expiry: &table.Expiry[wire.APIToken]{
		At: func(t *wire.APIToken) *uint64 { return &t.ExpiresUs }, Prompt: true,
		Removed: func(w table.Writable, expired *wire.APIToken) {
			tx := w.(*Tx)
			tx.apiTokens = newAPITokenIndex(
				slices.DeleteFunc(slices.Clone(tx.APITokens()), func(t *wire.APIToken) bool { return t.GetName() == expired.GetName() }),
			)
			tx.Emit(Event{Kind: EventAPITokens})
		},
	},
})

// apiTokenIndex holds the API tokens in memory, for the lookups that each HTTP request makes. It is immutable: a change
// of the tokens builds a new index.
type apiTokenIndex struct {
	list        []*wire.APIToken // sorted by name
	byHash      map[string]*wire.APIToken
	quotas      map[uint64]*wire.Quota // by wire.CallerKey.Share
	appPrefixes []string
}

func readAPITokens(r *Reader) apiTokenIndex {
	return newAPITokenIndex(slices.Collect(apiTokens.All(r)))
}

func newAPITokenIndex(list []*wire.APIToken) apiTokenIndex {
	x := apiTokenIndex{list: list, byHash: make(map[string]*wire.APIToken, len(list)), quotas: map[uint64]*wire.Quota{}}
	for _, t := range list {
		if t.GetQuota() != nil {
			x.quotas[t.Key().Share()] = t.GetQuota()
		}
		x.byHash[string(t.GetHash())] = t
		if t.GetRole() == wire.TokenRole_TOKEN_ROLE_APP {
			x.appPrefixes = append(x.appPrefixes, t.GetPrefix())
		}
	}
	return x
}

// AreValidAPITokens reports whether a list of API tokens is well formed: each token is valid, they are sorted by name,
// no name or hash is repeated, and there are at most wire.APITokensMax.
func AreValidAPITokens(list []*wire.APIToken) bool {
	for i, t := range list {
		if t.Check() != nil || i > 0 && list[i-1].GetName() >= t.GetName() {
			return false
		}
	}
	return len(list) <= wire.APITokensMax && len(newAPITokenIndex(list).byHash) == len(list)
}

// ChangeAPITokens deletes and then adds API tokens.
func (tx *Tx) ChangeAPITokens(deleted, added []*wire.APIToken) {
	for _, t := range deleted {
		apiTokens.Delete(tx, t)
	}
	for _, t := range added {
		apiTokens.Put(tx, t)
	}
	tx.apiTokens = readAPITokens(&tx.Reader)
}

// APITokens returns all API tokens, sorted by name.
func (r *Reader) APITokens() []*wire.APIToken { return r.apiTokens.list }

// APITokenByHash returns the token with the given wire.HashAPIToken, or nil if it is unknown, revoked or expired.
func (r *Reader) APITokenByHash(hash []byte) *wire.APIToken { return r.apiTokens.byHash[string(hash)] }

// APITokenByName returns the token with the given name, or nil if it is unknown, revoked or expired.
func (r *Reader) APITokenByName(name string) *wire.APIToken {
	list := r.apiTokens.list
	compareName := func(t *wire.APIToken, name string) int { return strings.Compare(t.GetName(), name) }
	if i, ok := slices.BinarySearchFunc(list, name, compareName); ok {
		return list[i]
	}
	return nil
}

// HasAppToken reports whether an API token exists that allows an app to serve the given session id.
func (r *Reader) HasAppToken(session string) bool {
	return slices.ContainsFunc(r.apiTokens.appPrefixes, func(prefix string) bool { return strings.HasPrefix(session, prefix) })
}
