package store

import (
	"crypto/subtle"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// joinToken is the stored form of a wire.JoinToken, with which a fixed number of new nodes
// get their certificates. It is immutable.
//
// Invariant: it has at most nodes uses, and fewer if it is revoked. (The theft of a token
// that any number of nodes could use would go unnoticed.)
type joinToken struct {
	id         string
	secretHash []byte
	expiresUS  uint64
	name       string
	by         string
	wallUS     int64
	revoked    bool
	nodes      int
	uses       []joinTokenUse
}

// joinTokenUse is a node that has used a token: its name, and the hash of its public key.
type joinTokenUse struct{ name, keyHash string }

// usedUp reports whether the token has no use left.
func (t *joinToken) usedUp() bool { return len(t.uses) >= t.nodes }

// usable reports whether the token may be used at log time nowUS.
func (t *joinToken) usable(nowUS uint64) bool {
	return !t.usedUp() && !t.revoked && nowUS < t.expiresUS
}

// validJoinNodes reports whether a token for the given node name, which may be empty, can admit
// that many nodes.
func validJoinNodes(nodes uint32, name string) bool {
	return nodes == 1 || nodes > 1 && nodes <= wire.JoinTokenNodesMax && name == ""
}

func (s *Store) applyMakeJoinToken(c *wire.MakeJoinToken, res *wire.Result) {
	if len(c.GetId()) != wire.IDBytes || len(c.GetSecretHash()) != wire.HashBytes || len(c.GetName()) > labelBytesMax ||
		c.GetLifeUs() == 0 || c.GetLifeUs() > wire.JoinTokenLifeUSMax || !validJoinNodes(c.GetNodes(), c.GetName()) {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	at, found := s.findJoinToken(c.GetId())
	switch {
	case found && string(s.joinTokens[at].secretHash) == string(c.GetSecretHash()):
		res.Duplicate = true
		return
	case found:
		res.Code = wire.Code_BAD_REQUEST
		return
	case len(s.joinTokens) >= wire.JoinTokensMax:
		res.Code = wire.Code_TOO_MANY
		return
	}
	s.joinTokens = slices.Insert(slices.Clone(s.joinTokens), at, joinToken{
		id: string(c.GetId()), secretHash: c.GetSecretHash(), expiresUS: saturatingAdd(s.timeUS, c.GetLifeUs()),
		name: c.GetName(), by: truncateNote(c.GetBy()), wallUS: s.wallUS, nodes: int(c.GetNodes()),
	})
}

func (s *Store) applyUseJoinToken(c *wire.UseJoinToken, res *wire.Result) {
	if !validLabel(c.GetName()) || len(c.GetKeyHash()) != wire.HashBytes {
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	at, found := s.findJoinToken(c.GetId())
	// A wrong secret must not reveal that the id is right.
	if !found || subtle.ConstantTimeCompare(s.joinTokens[at].secretHash, c.GetSecretHash()) != 1 {
		res.Code = wire.Code_TOKEN_UNKNOWN
		return
	}
	t, use := s.joinTokens[at], joinTokenUse{c.GetName(), string(c.GetKeyHash())}
	switch {
	case t.revoked:
		res.Code = wire.Code_TOKEN_REVOKED
	case s.timeUS < t.expiresUS && slices.Contains(t.uses, use):
		res.Duplicate = true // the node did not get its certificate the first time
	case t.usedUp():
		res.Code = wire.Code_TOKEN_USED
	case s.timeUS >= t.expiresUS:
		res.Code = wire.Code_TOKEN_EXPIRED
	case t.name != "" && t.name != c.GetName():
		res.Code = wire.Code_TOKEN_WRONG_NAME
	case s.nameTaken(c.GetName()):
		res.Code = wire.Code_NAME_IN_USE
	default:
		t.uses = append(slices.Clip(t.uses), use) // a copy, because snapshots share the slice
		s.setJoinToken(at, t)
	}
}

func (s *Store) applyRevokeJoinToken(c *wire.RevokeJoinToken, res *wire.Result) {
	at, found := s.findJoinToken(c.GetId())
	if !found {
		res.Code = wire.Code_TOKEN_UNKNOWN
		return
	}
	t := s.joinTokens[at]
	switch {
	case t.usedUp():
		res.Code = wire.Code_TOKEN_USED
	case t.revoked:
		res.Duplicate = true
	default:
		t.revoked = true
		s.setJoinToken(at, t)
	}
}

// nameTaken reports whether an unfenced worker of any cell has the name, or an unexpired token was
// used for it. A second certificate for the name could impersonate that node. The name
// of a fenced worker is free, so that a lost node can be replaced.
func (s *Store) nameTaken(name string) bool {
	taken := slices.ContainsFunc(s.joinTokens, func(t joinToken) bool {
		return s.timeUS < t.expiresUS && slices.ContainsFunc(t.uses, func(u joinTokenUse) bool { return u.name == name })
	})
	s.workers.Scan(func(w *worker) bool {
		taken = taken || w.name == name && w.state != wire.WorkerState_WORKER_STATE_FENCED
		return !taken
	})
	for _, w := range s.cells.roster.workers { // a disjunction: order does not matter
		taken = taken || w.row.GetName() == name && w.row.GetState() != wire.WorkerState_WORKER_STATE_FENCED
	}
	return taken
}

// findJoinToken returns the token's index, or the index at which to insert it.
func (s *Store) findJoinToken(id []byte) (at int, found bool) {
	return slices.BinarySearchFunc(s.joinTokens, string(id), func(t joinToken, id string) int { return strings.Compare(t.id, id) })
}

func (s *Store) setJoinToken(at int, t joinToken) {
	s.joinTokens = slices.Clone(s.joinTokens)
	s.joinTokens[at] = t
}

// sweepJoinTokens removes the tokens that expired more than wire.JoinTokenMemoryUS ago.
func (s *Store) sweepJoinTokens() {
	over := func(t joinToken) bool { return s.timeUS >= saturatingAdd(t.expiresUS, wire.JoinTokenMemoryUS) }
	if slices.ContainsFunc(s.joinTokens, over) {
		s.joinTokens = slices.DeleteFunc(slices.Clone(s.joinTokens), over)
	}
}

// JoinTokens lists the tokens on record by id.
func (s *Store) JoinTokens() []*wire.JoinToken {
	var list []*wire.JoinToken
	for i := range s.joinTokens {
		t := &s.joinTokens[i]
		row := &wire.JoinToken{
			Id: []byte(t.id), SecretHash: t.secretHash, ExpiresUs: t.expiresUS, Name: t.name, By: t.by, WallUs: t.wallUS,
			Revoked: t.revoked, Nodes: uint32(t.nodes),
		}
		for _, u := range t.uses {
			row.Uses = append(row.Uses, &wire.JoinTokenUse{Name: u.name, KeyHash: []byte(u.keyHash)})
		}
		list = append(list, row)
	}
	return list
}

func (h *hasher) addJoinTokens(list []joinToken) {
	for i := range list {
		t := &list[i]
		h.addString(t.id)
		h.addBytes(t.secretHash)
		h.addUint64(t.expiresUS)
		h.addString(t.name)
		h.addString(t.by)
		h.addUint64(uint64(t.wallUS))
		h.addBool(t.revoked)
		h.addUint64(uint64(t.nodes))
		h.addUint64(uint64(len(t.uses)))
		for _, u := range t.uses {
			h.addString(u.name)
			h.addString(u.keyHash)
		}
	}
}

// loadJoinTokens rebuilds the tokens from a snapshot. ok is false if they violate the
// invariants.
func loadJoinTokens(list []*wire.JoinToken) (tokens []joinToken, ok bool) {
	if len(list) > wire.JoinTokensMax {
		return nil, false
	}
	for i, p := range list {
		t := joinToken{
			id: string(p.GetId()), secretHash: p.GetSecretHash(), expiresUS: p.GetExpiresUs(), name: p.GetName(), by: p.GetBy(),
			wallUS: p.GetWallUs(), revoked: p.GetRevoked(), nodes: int(p.GetNodes()),
		}
		for _, u := range p.GetUses() {
			if !validLabel(u.GetName()) || len(u.GetKeyHash()) != wire.HashBytes {
				return nil, false
			}
			t.uses = append(t.uses, joinTokenUse{u.GetName(), string(u.GetKeyHash())})
		}
		if len(t.id) != wire.IDBytes || len(t.secretHash) != wire.HashBytes || i > 0 && t.id <= tokens[i-1].id ||
			!validJoinNodes(p.GetNodes(), t.name) || len(t.uses) > t.nodes || t.usedUp() && t.revoked {
			return nil, false
		}
		tokens = append(tokens, t)
	}
	return tokens, true
}
