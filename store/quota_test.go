package store

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// createLimitedToken creates the API token of a back end.
func (h *harness) createLimitedToken(name, prefix string, quota *wire.Quota) {
	h.ok(ofBackend(createAPITokenCmd(name, name[0], prefix, 0), quota))
}

func ofBackend(cmd *wire.Command, quota *wire.Quota) *wire.Command {
	t := cmd.GetCreateApiToken().Token
	t.Role, t.Permission, t.Quota = wire.TokenRole_TOKEN_ROLE_BACKEND, wire.Permission_PERMISSION_CLOSE, quota
	return cmd
}

// At a user's quota an Open is refused, whoever sends it, and however long the user's sessions have been idle.
func TestQuotaEndsNoSession(t *testing.T) {
	h := newHarness(t)
	open := func(id, token string) *wire.Command {
		return with(as("ada", 0, h.openCmd(id, "w1")), func(c *wire.Command) { c.GetOpen().Token = token })
	}
	h.createLimitedToken("blog", "blog:", nil)
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Sessions: 2}}))
	h.ok(open("unused", ""))
	h.ok(open("left", ""))
	h.ok(as("ada", 0, h.attachCmd("left", "c", 1)))
	h.ok(h.detachCmd("left", 1))
	h.tick(ttl / 2)
	h.refuse(wire.Code_QUOTA_EXCEEDED, open("next", ""))
	h.refuse(wire.Code_QUOTA_EXCEEDED, open("blog:1", "blog"))
	if !h.s.HasSession("unused") || !h.s.HasSession("left") {
		t.Error("a refused Open has ended a session")
	}
}

// P9: a back end with a quota cannot fill the cluster.
func TestTokenQuota(t *testing.T) {
	h := newHarness(t)
	open := func(id, token string) *wire.Command {
		return with(h.openCmd(id, "w1"), func(c *wire.Command) { c.GetOpen().Token, c.GetOpen().Shared = token, id == "room" })
	}
	h.createLimitedToken("blog", "", &wire.Quota{Sessions: 2, Bytes: 12_000})
	h.ok(open("own", "blog"))
	h.ok(open("room", "blog"))
	h.refuse(wire.Code_QUOTA_EXCEEDED, open("third", "blog"))
	h.ok(open("third", "shop"))
	for _, c := range []struct {
		id   string
		want wire.Code
	}{{"own", wire.Code_OK}, {"room", wire.Code_QUOTA_EXCEEDED}, {"third", wire.Code_OK}} {
		h.ok(h.attachCmd(c.id, "c", 1))
		write := h.writeCmd(c.id, "c", 1, 0, put("a", string(make([]byte, 5000))))
		if c.want == wire.Code_OK {
			h.ok(write)
		} else {
			h.refuse(c.want, write)
		}
	}
}
