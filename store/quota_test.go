package store

import (
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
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

// A new session waits for its first client before a quota may end it, but not once a page has come and gone.
func TestClosedTabIsIdleAtOnce(t *testing.T) {
	h := newHarness(t)
	open := func(id string) *wire.Command {
		return with(h.openCmd(id, "w1"), func(c *wire.Command) {
			o := c.GetOpen()
			o.Identity, o.Disposable, o.Checked, o.Unused = "ada", true, true, []string{"tab"}
		})
	}
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Sessions: 1}}))
	h.ok(open("tab"))
	h.refuse(wire.Code_QUOTA_EXCEEDED, open("early"))
	h.ok(with(h.attachCmd("tab", "page", 1), func(c *wire.Command) { c.GetAttach().Guest, c.GetAttach().Identity = true, "ada" }))
	h.ok(with(h.detachCmd("tab", 1), func(c *wire.Command) { c.GetDetach().Forget = true }))
	h.ok(open("next"))
}

func TestQuotaEndsOnlyWhatItMay(t *testing.T) {
	h := newHarness(t)
	open := func(id, token string, disposable bool, unused ...string) *wire.Command {
		return with(h.openCmd(id, "w1"), func(c *wire.Command) {
			o := c.GetOpen()
			o.Identity, o.Token, o.Disposable, o.Checked, o.Unused = "ada", token, disposable, unused != nil, unused
		})
	}
	h.createLimitedToken("blog", "blog:", nil)
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Sessions: 3}}))
	h.ok(open("a-kept", "", false))
	h.ok(open("b-tab", "", true))
	h.ok(open("c-tab", "", true))
	h.tick(state.FirstAttachUS)
	h.refuse(wire.Code_QUOTA_EXCEEDED, open("blog:1", "blog", false, "b-tab"))
	if res := h.refuse(wire.Code_RETRY, open("next", "", false)); !slices.Equal(res.Idle, []string{"b-tab", "c-tab"}) {
		t.Errorf("the sessions to check are %v", res.Idle)
	}
	h.refuse(wire.Code_QUOTA_EXCEEDED, open("next", "", false, "a-kept"))
	h.ok(open("next", "", false, "c-tab"))
	if !h.s.HasSession("a-kept") || !h.s.HasSession("b-tab") || h.s.HasSession("c-tab") {
		t.Error("another session than the unused one has ended")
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
