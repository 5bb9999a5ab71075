package store

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestWritersHaveUsers(t *testing.T) {
	h := newHarness(t)
	h.ok(&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 7, User: []byte("shop:")}}})
	var users []string
	for _, r := range records(t, h.s.Snapshot()) {
		if w := r.GetKeyWriter(); w != nil {
			users = append(users, string(w.GetUser()))
		}
	}
	if !slices.Equal(users, []string{"shop:"}) {
		t.Errorf("the writers belong to %q", users)
	}
}

// OthersWrote reports recent writes of other users.
func TestOthersWrote(t *testing.T) {
	h := newHarness(t)
	h.ok(&wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 7}}})
	for i, step := range []struct {
		user       string
		shop, blog bool
	}{{"shop:", false, true}, {"shop:", false, true}, {"blog:", true, true}} {
		c := keyWriteCmd(uint64(i+1), &wire.KeyOp{Kind: wire.KeyOpKind_KEY_OP_KIND_SET, Key: []byte("k")})
		c.GetKeyWrite().User = []byte(step.user)
		h.ok(c)
		if h.s.OthersWrote("shop:", 0) != step.shop || h.s.OthersWrote("blog:", 0) != step.blog ||
			h.s.OthersWrote("shop:", h.s.TimeUS()+1) {
			t.Errorf("wrong answers after write %d", i)
		}
	}
}

func TestOnlyTheFirstCellHasKeys(t *testing.T) {
	first, other := newSettingsCells(t)
	register := &wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Writer: 7}}}
	other.apply(wire.Code_OTHER_CELL, register)
	first.apply(wire.Code_OK, register)
}
