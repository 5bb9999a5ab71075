package store

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// hookWrite returns a Write of a hook of the session "s" that names the TTL of the session's type.
func (h *harness) hookWrite(hook *wire.HookOrigin, ttlUS uint64) *wire.Command {
	r := h.row("s")
	return commandOf(&wire.Write{
		Session: "s", Epoch: r.Epoch, Owner: r.Owner, Seen: r.Change, Origin: &wire.Write_Hook{Hook: hook}, TtlUs: ttlUS,
	})
}

func (h *harness) wantTTL(ttlUS, leftUS uint64) {
	h.t.Helper()
	if r := h.row("s"); r.TtlUs != ttlUS || r.ExpiresUs-h.s.TimeUS() != leftUS {
		h.t.Fatalf("the TTL is %d µs, of which %d are left; want %d and %d", r.TtlUs, r.ExpiresUs-h.s.TimeUS(), ttlUS, leftUS)
	}
}

// openNew returns a harness with the new session "s", whose opener has asked for a TTL of 80 seconds.
func openNew(t *testing.T) *harness {
	h := newHarness(t)
	open := h.openCmd("s", "w1")
	open.GetOpen().TtlUs, open.GetOpen().IsNew = 80*second, true
	h.ok(open)
	return h
}

func TestWriteOnlyRaisesTheTTLUnlessItAsks(t *testing.T) {
	h := openNew(t)
	h.ok(h.hookWrite(&wire.HookOrigin{Upgrade: true, Create: true, ShortenTtl: true}, 10*second))
	h.wantTTL(10*second, 10*second)
	if h.row("s").IsNew {
		t.Error("after its creation the session is still new")
	}
	h.ok(h.hookWrite(&wire.HookOrigin{}, wire.TTLNeverUS))
	h.ok(h.hookWrite(&wire.HookOrigin{Upgrade: true}, 10*second))
	h.wantTTL(wire.TTLNeverUS, wire.TTLNeverUS)
	h.ok(h.hookWrite(&wire.HookOrigin{Upgrade: true, ShortenTtl: true}, 10*second))
	h.wantTTL(10*second, 10*second)
	h.refuse(wire.Code_BAD_REQUEST, h.hookWrite(&wire.HookOrigin{Upgrade: true, ShortenTtl: true}, 1))
}

func TestRenewSession(t *testing.T) {
	h := openNew(t)
	r := h.row("s")
	h.tick(50 * second)
	h.refuse(wire.Code_SESSION_EXPIRED, commandOf(&wire.RenewSession{Session: "s", FirstEpoch: r.FirstEpoch - 1}))
	h.ok(commandOf(&wire.RenewSession{Session: "s", FirstEpoch: r.FirstEpoch, TtlUs: 8 * second}))
	h.wantTTL(80*second, 90*second)
	h.ok(commandOf(&wire.RenewSession{Session: "s", FirstEpoch: r.FirstEpoch, TtlUs: 160 * second}))
	h.wantTTL(160*second, 180*second)
	if got := h.row("s").Change; got != r.Change {
		t.Errorf("the owner's copy is stale: the session has changed at %d", got)
	}
}

func TestStrangersPostponeAnExpiryByADay(t *testing.T) {
	const hour = 3600 * second
	h := newHarness(t)
	h.ok(with(h.openCmd("s", "w1"), func(c *wire.Command) { c.GetOpen().TtlUs = 8 * hour }))
	renew := func(postpones bool) {
		h.ok(commandOf(&wire.RenewSession{Session: "s", FirstEpoch: h.row("s").FirstEpoch, Postpones: postpones}))
	}
	for range 2 {
		renew(false)
		for range 8 {
			h.tick(4 * hour)
			renew(true)
		}
		h.wantTTL(8*hour, (9+24-32)*hour)
	}
}
