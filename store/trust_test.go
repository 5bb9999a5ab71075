package store

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

func setTrustCmd(version uint64) *wire.Command {
	return &wire.Command{
		Kind: &wire.Command_SetTrust{
			SetTrust: &wire.SetTrust{Trust: &wire.Trust{Version: version, Credentials: []*wire.Credential{{Id: "a"}}}},
		},
	}
}

// lockOutCmd replaces the authority "former", and keeps the API token with the hash kept.
func lockOutCmd(version, generation uint64, kept byte) *wire.Command {
	c := setTrustCmd(version)
	c.GetSetTrust().Trust.Succession = &wire.Succession{Authorities: [][]byte{[]byte("new"), []byte("former")}}
	c.GetSetTrust().LockOut = &wire.LockOut{Keys: rotateCmd(generation, "lock-out", 0).GetRotateKeys(), KeptTokens: [][]byte{hash32(kept)}}
	return c
}

func TestLockOut(t *testing.T) {
	h := newHarness(t)
	for _, c := range []*wire.Command{
		rotateCmd(1, "one", 0), setTrustCmd(1), createAPITokenCmd("ours", 1, "", 0), createAPITokenCmd("theirs", 2, "", 0), makeTokenCmd(1, "", second), useTokenCmd(1, "n4", 'k'),
	} {
		h.ok(c)
	}
	h.refuse(wire.Code_RETRY, lockOutCmd(2, 1, 1))
	h.ok(lockOutCmd(2, 2, 1))
	h.wantRing(" 2*")
	if tokens := h.s.APITokens(); len(tokens) != 1 || tokens[0].Name != "ours" {
		t.Errorf("API tokens: %v", tokens)
	}

	// Commands that were on their way give nothing back.
	h.refuse(wire.Code_TOKEN_UNKNOWN, useTokenCmd(1, "n4", 'k'))
	h.refuse(wire.Code_RETRY, setTrustCmd(1))
	h.refuse(wire.Code_RETRY, setTrustCmd(2))
	h.refuse(wire.Code_KEYS_ROTATED, rotateCmd(2, "two", 0))
	thief := &wire.Maker{Id: "a", Authority: wire.Fingerprint([]byte("former"))}
	h.refuse(wire.Code_RETRY, with(createAPITokenCmd("theirs", 2, "", 0), func(c *wire.Command) { c.GetCreateApiToken().Maker = thief }))
	h.refuse(wire.Code_RETRY, with(makeTokenCmd(2, "", second), func(c *wire.Command) { c.GetMakeJoinToken().Maker = thief }))
}
