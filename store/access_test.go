package store

import (
	"fmt"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// as gives an Open or an Attach an identity, with credentials that were issued at issuedUS.
func as(identity string, issuedUS int64, c *wire.Command) *wire.Command {
	if o := c.GetOpen(); o != nil {
		o.Identity, o.IssuedUs = identity, issuedUS
	} else {
		c.GetAttach().Identity, c.GetAttach().IssuedUs = identity, issuedUS
	}
	return c
}

func revokeCmd(session, identity string, issuedUS int64, lifeUS uint64) *wire.Command {
	return &wire.Command{
		Kind: &wire.Command_Revoke{Revoke: &wire.Revoke{Session: session, Identity: identity, IssuedUs: issuedUS, LifeUs: lifeUS}},
	}
}

// P7: a client has only the identity that it presents.
func TestIdentityIsNotInherited(t *testing.T) {
	h := newHarness(t)
	h.ok(as("ada", 0, h.openCmd("cart", "w1")))
	h.openShared("room", "w1")
	h.ok(as("ada", 0, h.attachCmd("room", "c", 1)))
	for _, other := range []string{"", "bob"} {
		h.refuse(wire.Code_NOT_AUTHORISED, as(other, 0, h.attachCmd("cart", "c", 1)))
		h.refuse(wire.Code_NOT_AUTHORISED, as(other, 0, h.attachCmd("room", "c", 2)))
	}
}

// P7: a revocation covers older credentials under any instance, and outlives the session.
func TestRevocation(t *testing.T) {
	h := newHarness(t)
	h.openShared("room", "w1")
	h.openShared("other", "w1")
	h.ok(revokeCmd("room", "eve", 100, 0))
	h.ok(revokeCmd("room", "eve", 50, second)) // weaker, and so without effect
	h.time += 2 * second
	h.ok(h.closeCmd("room"))
	h.ok(with(h.openCmd("room", "w1"), func(c *wire.Command) { c.GetOpen().Nonce = []byte("again") }))
	for _, issuedUS := range []int64{0, 100} {
		h.refuse(wire.Code_REVOKED, as("eve", issuedUS, h.attachCmd("room", "c", 1)))
	}
	h.ok(as("eve", 101, h.attachCmd("room", "c", 1)))
	h.ok(as("eve", 0, h.attachCmd("other", "c", 1)))

	h.ok(revokeCmd("", "eve", 200, second))
	h.refuse(wire.Code_REVOKED, as("eve", 101, h.attachCmd("other", "c", 2)))
	h.refuse(wire.Code_REVOKED, as("eve", 101, h.openCmd("own", "w1")))
	h.time += second
	h.ok(as("eve", 101, h.openCmd("own", "w1")))
}

// P7: a delayed ReplaceSecret does not bring a former secret back, and a client whose secret was
// checked before a replacement is not attached after it.
func TestReplaceSecret(t *testing.T) {
	h := newHarness(t)
	first := h.open("s", "w1").FirstEpoch
	replace := func(version uint64, hash string) *wire.Command {
		return &wire.Command{
			Kind: &wire.Command_ReplaceSecret{
				ReplaceSecret: &wire.ReplaceSecret{Session: "s", FirstEpoch: first, Version: version, SecretHash: []byte(hash)},
			},
		}
	}
	h.ok(revokeCmd("s", "", 1, 0))
	h.refuse(wire.Code_REVOKED, h.attachCmd("s", "c", 1))
	h.ok(replace(0, "second"))
	h.duplicate(replace(0, "second"))
	h.ok(replace(1, "third"))
	h.refuse(wire.Code_CHANGE_MISMATCH, replace(0, "second"))
	h.refuse(wire.Code_BAD_SECRET, h.attachCmd("s", "c", 1))
	h.ok(with(h.attachCmd("s", "c", 1), func(c *wire.Command) { c.GetAttach().SecretVersion = 2 }))
}

// P9: one user can neither fill a shared session nor evict the windows of detached
// members.
func TestOneUserDoesNotFillARoom(t *testing.T) {
	h := newHarness(t)
	h.openShared("s", "w1")
	number := uint64(0)
	attach := func(identity, client string) *wire.Command {
		number++
		return as(identity, 0, h.attachCmd("s", client, number))
	}
	h.ok(attach("ada", "ada"))
	h.ok(h.detachCmd("s", number))
	for i := range 2 * wire.ClientWindowsMax {
		h.ok(attach("eve", fmt.Sprint("gone", i)))
		h.ok(h.detachCmd("s", number))
	}
	h.ok(with(attach("ada", "ada"), func(c *wire.Command) { c.GetAttach().Fresh = false }))
	for i := range wire.ClientWindowsMax - 1 {
		h.ok(attach("eve", fmt.Sprint("stays", i)))
	}
	h.refuse(wire.Code_TOO_MANY, attach("eve", "more"))
	for _, a := range h.s.Header("s").Attachments {
		if a.Client == "ada" {
			h.ok(h.detachCmd("s", a.Number))
		}
	}
	h.refuse(wire.Code_TOO_MANY, attach("eve", "more"))
	h.ok(attach("bob", "bob"))
	h.ok(with(attach("ada", "ada"), func(c *wire.Command) { c.GetAttach().Fresh = false }))
	if r := h.s.Header("s"); !r.IsAttached("ada") || r.IsAttached("stays0") {
		t.Errorf("the attachments are %v", r.Attachments)
	}
}

// P9: the many replies of one user do not push out another user's window, also if that is the largest.
func TestOneUserDoesNotEvictReplies(t *testing.T) {
	h := newHarness(t)
	h.openShared("s", "w1")
	visit := func(identity, client string, number uint64, size int) {
		h.ok(as(identity, 0, h.attachCmd("s", client, number)))
		h.ok(with(h.writeCmd("s", client, 1, 0), func(c *wire.Command) { c.GetWrite().Reply.Payload = make([]byte, size) }))
		h.ok(h.detachCmd("s", number))
	}
	visit("ada", "ada", 1, 101<<10)
	for i := range uint64(20) {
		visit("eve", fmt.Sprint("eve", i), i+2, 100<<10)
	}
	if r := h.s.Header("s"); r.Window("ada") == nil || r.Window("eve0") != nil {
		t.Errorf("%d windows are left, Ada's: %v", len(r.Windows), r.Window("ada") != nil)
	}
}
