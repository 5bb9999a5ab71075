package store

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func (h *harness) sleepCmd(ids ...string) *wire.Command {
	return commandOf(&wire.Sleep{Owner: h.owner("w1"), Number: h.index, IdleSince: h.s.Position(), Sessions: ids})
}

// checkSleeper checks D6: a sleeping session has no client and no move, and the leader finds it when it has work.
func checkSleeper(t fataler, s *testStore, r *wire.SessionRow) {
	t.Helper()
	sum, _ := s.Session(r.Id)
	if !sum.Asleep {
		return
	}
	hasWork := len(s.Inbox(r.Id, 0, 1)) > 0 || sum.DueUS != 0 && sum.DueUS <= s.TimeUS()+state.WakeAheadUS
	found := slices.ContainsFunc(s.SessionsToWake(s.TimeUS(), math.MaxInt), func(due state.Summary) bool { return due.ID == r.Id })
	if sum.Valid || len(r.Attachments)+len(r.Members) > 0 || r.Migration != 0 ||
		found != (hasWork && r.StateVersion <= s.NewestReadableVersion()) {
		t.Fatalf("session %s sleeps: has work %v, is to be woken %v: %v", r.Id, hasWork, found, r)
	}
}

func TestSleepLeavesSessionsThatNeedAnOwner(t *testing.T) {
	write := func(w *wire.Write) func(*harness) {
		return func(h *harness) {
			w.Session, w.Epoch, w.Owner, w.Origin = "s", h.row("s").Epoch, h.owner("w1"), fromHook()
			h.ok(commandOf(w))
		}
	}
	timer := func(c *wire.TimerChange) func(*harness) { return write(&wire.Write{Timers: []*wire.TimerChange{c}}) }
	for name, prepare := range map[string]func(*harness){
		"client":        func(h *harness) { h.ok(h.attachCmd("s", "c", 1)) },
		"move":          func(h *harness) { h.begin("s", "w2") },
		"another owner": func(h *harness) { h.ok(h.pivotCmd(h.begin("s", "w2"))) },
		"message":       write(&wire.Write{Sends: []*wire.Message{{To: "s", Method: "m"}}}),
		"member":        write(&wire.Write{Members: []*wire.MemberChange{{Member: &wire.Member{Id: "ada"}}}}),
		"closing":       write(&wire.Write{Close: true}),
		"alarm":         timer(&wire.TimerChange{Id: &wire.TimerID{Name: "a"}, AfterUs: second / 2}),
		"running task":  timer(&wire.TimerChange{Id: wire.TaskTimer("a", "k"), AfterUs: ttl, Attempt: &wire.Attempt{Runner: &wire.Owner{Worker: "w2"}, Token: 1}}),
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.open("s", "w1")
			h.open("idle", "w1")
			prepare(h)
			h.ok(h.sleepCmd("idle", "s"))
			if h.s.Header("s").IsAsleep() || !h.s.Header("idle").IsAsleep() {
				t.Fatalf("%+v", h.s.Counts())
			}
		})
	}
}

func TestSleepingSessionIsNotLost(t *testing.T) {
	h := newHarness(t)
	before := h.open("s", "w1")
	claim, sleep := h.claimCmd("s"), h.sleepCmd("s")
	h.ok(sleep)
	h.refuse(wire.Code_STALE_EPOCH, claim)
	h.tick(second)
	if c := h.s.Counts(); c.Asleep != 1 || c.Ownerless != 0 || len(h.s.OwnerlessSessions(state.Page{Limit: 1})) > 0 ||
		len(h.s.Sessions(state.Page{Limit: 1})) != 1 ||
		h.s.OwnsAnySession("w1") {
		t.Fatalf("%+v", c)
	}
	h.ok(limitsCmd(1))
	h.ok(h.assignCmd("s", "w1"))
	h.duplicate(sleep)
	if r := h.row("s"); r.Epoch <= before.Epoch || r.ExpiresUs != before.ExpiresUs {
		t.Fatalf("waking must begin an epoch, and restart no TTL: %v", r)
	}
}

func TestSessionsCountOnlyAgainstTheDiskBudget(t *testing.T) {
	h, large := newHarness(t), strings.Repeat("x", 10_000)
	h.ok(commandOf(&wire.SetLimits{RedisBudget: 1}))
	h.open("idle", "w1")
	h.open("s", "w1")
	h.ok(h.collectionsCmd(appendTo(nil, "l", large)))
	if left := h.s.RedisBytesLeft(); left != 1 {
		t.Errorf("%d bytes are left for Redis keys, want 1", left)
	}

	h.useUpBudget(100)
	h.ok(h.sleepCmd("idle"))
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.openCmd("further", "w1"))
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.collectionsCmd(appendTo(h.s.Header("s").Collection("l"), "l", large)))
	h.ok(h.collectionsCmd(&wire.CollectionChange{Name: "l", List: true, Clear: true, Last: 1}))
	h.open("further", "w1")
}

func TestSleepingSessionsCountUntilTheyExpire(t *testing.T) {
	h := newHarness(t)
	open := func(id string, ttlUS uint64) *wire.Command {
		return with(h.openCmd(id, "w1"), func(c *wire.Command) {
			c.GetOpen().Identity, c.GetOpen().TtlUs = "ada", ttlUS
		})
	}
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Sessions: 2}}))
	h.ok(open("never", wire.TTLNeverUS))
	h.ok(open("s", ttl))
	h.ok(h.collectionsCmd(appendTo(nil, "l", "x")))
	h.ok(h.sleepCmd("never", "s"))
	h.tick(ttl / 2)
	h.refuse(wire.Code_QUOTA_EXCEEDED, open("third", ttl))
	h.tick(wire.TTLNeverUS)
	h.refuse(wire.Code_RETRY, h.expireCmd("never"))
	h.ok(h.expireCmd("s"))
}

func TestLowDiskRefusesGrowth(t *testing.T) {
	h := newHarness(t).attached()
	h.ok(h.writeCmd("s", "c", 1, 0, put("k", "v")))
	report := func(worker string, low bool) *wire.Command {
		return commandOf(&wire.ReportDisk{Owner: h.owner(worker), Low: low})
	}
	h.ok(report("w2", true))
	h.duplicate(report("w2", true))
	h.ok(report("w3", true))
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.writeCmd("s", "c", 2, 1, put("l", "v")))
	h.ok(h.writeCmd("s", "c", 2, 1, del("k")))
	h.refuse(wire.Code_BUDGET_EXCEEDED, h.openCmd("new", "w1"))
	if h.s.RedisBytesLeft() > 0 {
		t.Error("Redis keys may grow")
	}
	h.ok(report("w2", false))
	h.ok(fenceCmd(h.owner("w3")))
	h.refuse(wire.Code_STALE_INCARNATION, report("w3", true))
	h.open("new", "w1")
}
