package store

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func createAPITokenCmd(name string, hash byte, prefix string, lifeUS uint64) *wire.Command {
	return &wire.Command{Kind: &wire.Command_CreateApiToken{CreateApiToken: &wire.CreateAPIToken{
		Token: &wire.APIToken{
			Name:   name,
			Hash:   hash32(hash),
			Role:   wire.TokenRole_TOKEN_ROLE_APP,
			Prefix: prefix,
			By:     "by",
		},
		LifeUs: lifeUS,
	}}}
}

func revokeAPITokenCmd(hash byte) *wire.Command {
	return &wire.Command{Kind: &wire.Command_RevokeApiToken{RevokeApiToken: &wire.RevokeAPIToken{Hash: hash32(hash)}}}
}

func TestAPITokens(t *testing.T) {
	h := newHarness(t)
	h.ok(createAPITokenCmd("a", 1, "cart:", 0))
	h.duplicate(createAPITokenCmd("a", 1, "cart:", 0))
	h.refuse(wire.Code_NAME_IN_USE, createAPITokenCmd("a", 1, "", 0))
	h.refuse(wire.Code_NAME_IN_USE, createAPITokenCmd("a", 2, "cart:", 0))
	h.refuse(wire.Code_NAME_IN_USE, createAPITokenCmd("b", 1, "cart:", 0))
	h.refuse(wire.Code_BAD_REQUEST, createAPITokenCmd("b c", 2, "", 0))
	if !h.s.HasAppToken("cart:1") || h.s.HasAppToken("car") {
		t.Error("HasAppToken ignores the prefix")
	}

	h.ok(revokeAPITokenCmd(1))
	h.ok(createAPITokenCmd("a", 2, "", second))
	h.duplicate(revokeAPITokenCmd(1)) // a late retry spares the new token of the same name
	if h.s.APITokenByHash(hash32(1)) != nil || h.s.APITokenByHash(hash32(2)).GetName() != "a" {
		t.Fatalf("after the revocation: %v", h.s.APITokens())
	}

	list := records(t, h.s.Snapshot())
	if s, err := Load(source(list)); err != nil || s.Hash() != h.s.Hash() || s.APITokenByHash(hash32(2)) == nil {
		t.Fatalf("the snapshot lacks the token: %v", err)
	}
	eachField(list[:1], func(_ int, name string, rec *wire.SnapshotRecord) {
		if _, err := Load(source(append([]*wire.SnapshotRecord{rec}, list[1:]...))); err == nil {
			t.Errorf("a snapshot loads with another %s", name)
		}
	})

	if at, _ := h.s.NextDeadline(); at != h.s.TimeUS()+second {
		t.Errorf("next deadline %d at log time %d", at, h.s.TimeUS())
	}
	h.tick(second)
	if h.s.APITokenByHash(hash32(2)) != nil || h.s.HasAppToken("x") {
		t.Error("the token is valid after its expiry")
	}
}

func TestAPITokensAreBounded(t *testing.T) {
	h := newHarness(t)
	var cmds []*wire.Command
	for n := range wire.APITokensMax {
		name := fmt.Sprint("t", n)
		cmds = append(
			cmds,
			with(createAPITokenCmd(name, 0, "", 0), func(c *wire.Command) { c.GetCreateApiToken().Token.Hash = wire.HashAPIToken(name) }),
		)
	}
	h.entry(cmds...)
	h.refuse(wire.Code_TOO_MANY, createAPITokenCmd("more", 1, "", 0))
}
