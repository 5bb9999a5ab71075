package store

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

func (w *twin) createAPIToken(c *wire.CreateAPIToken) *wire.Result {
	t := c.Token
	if t.Check() != nil {
		return code(wire.Code_BAD_REQUEST)
	}
	for _, old := range w.cluster.ApiTokens {
		name, hash := old.Name == t.Name, string(old.Hash) == string(t.Hash)
		if name && hash && old.Role == t.Role && old.Prefix == t.Prefix && old.Permission == t.Permission &&
			proto.Equal(old.Quota, t.Quota) {
			return &wire.Result{Duplicate: true}
		}
		if name || hash {
			return code(wire.Code_NAME_IN_USE)
		}
	}
	t.WallUs, t.ExpiresUs = w.wall, 0
	if c.LifeUs != 0 {
		t.ExpiresUs = w.cluster.TimeUs + c.LifeUs
	}
	w.cluster.ApiTokens = append(w.cluster.ApiTokens, t)
	slices.SortFunc(w.cluster.ApiTokens, func(a, b *wire.APIToken) int { return cmp.Compare(a.Name, b.Name) })
	return code(wire.Code_OK)
}

func (w *twin) tokenNamed(name string) *wire.APIToken {
	for _, t := range w.cluster.ApiTokens {
		if t.Name == name {
			return t
		}
	}
	return nil
}

// dropAPITokens removes the tokens that match, and reports whether there were any.
func (w *twin) dropAPITokens(match func(*wire.APIToken) bool) bool {
	before := len(w.cluster.ApiTokens)
	w.cluster.ApiTokens = slices.DeleteFunc(w.cluster.ApiTokens, match)
	return len(w.cluster.ApiTokens) < before
}
