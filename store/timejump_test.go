package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// syncCmd reports that the clocks of several voters are gapUS ahead of the record, since the last entry.
func (h *harness) syncCmd(gapUS uint64) *wire.Command {
	offset := h.s.WallClock().GetOffsetUs()
	return &wire.Command{Kind: &wire.Command_SyncTime{SyncTime: &wire.SyncTime{
		ReplacesUs: offset, OffsetUs: offset + int64(gapUS), Several: true, SinceUs: h.s.TimeUS(),
	}}}
}

// synced records a first offset.
func (h *harness) synced() *harness {
	h.ok(h.syncCmd(1 << 50))
	return h
}

func TestJumpExpiresOnlySessionsWithoutClients(t *testing.T) {
	h := newHarness(t).attached().synced()
	h.open("away", "w1")
	jump := h.syncCmd(10 * ttl)
	h.tick(second)
	h.ok(h.detachCmd("s", 1)) // the client is lost in the outage, before the jump
	end := h.ok(jump).TimeUs
	h.refuse(wire.Code_CHANGE_MISMATCH, jump)
	h.refuse(wire.Code_SESSION_EXPIRED, h.attachCmd("away", "c", 1))
	for _, sum := range h.s.ExpiredSessions(0, 10) {
		h.ok(h.expireCmd(sum.ID))
	}
	if h.s.Row("away") != nil || h.row("s").ExpiresUs != end+ttl {
		t.Errorf("after a jump to %d: %v and %v", end, h.s.Row("away"), h.row("s"))
	}
}

// A renewal grants more than a TTL, which must not look like a use after the outage has begun.
func TestJumpExpiresARenewedSession(t *testing.T) {
	h := newHarness(t).synced()
	renew := func(id string) *wire.Command {
		return commandOf(&wire.RenewSession{Session: id, FirstEpoch: h.row(id).FirstEpoch})
	}
	h.open("before", "w1")
	h.open("after", "w1")
	h.ok(renew("before"))
	jump := h.syncCmd(10 * ttl)
	h.tick(second)
	h.ok(renew("after"))
	h.ok(jump)
	h.refuse(wire.Code_SESSION_EXPIRED, renew("before"))
	h.ok(renew("after"))
}

func TestJumpForgetsNoClosedSession(t *testing.T) {
	h := newHarness(t).synced()
	open := h.openCmd("s", "w1")
	h.ok(open)
	h.ok(h.closeCmd("s"))
	open.GetOpen().DeadlineUs = h.ok(h.syncCmd(3600*second)).TimeUs + second // the client's retry gets a new deadline
	h.refuse(wire.Code_SESSION_CLOSED, open)
}

func TestJumpKeepsTheWaitForFormerLeases(t *testing.T) {
	h := newHarness(t).attached().synced()
	if err := h.s.RecoverAsNewCluster(recovery(h.s, 0)); err != nil {
		t.Fatal(err)
	}
	h.index = h.s.Index()
	h.register("w1", "after", h.s.Worker("w1").Incarnation)
	h.ok(h.syncCmd(3600 * second))
	h.refuse(wire.Code_RETRY, h.assignCmd("s", "w1"))
}

func TestRecoveryConfirmsTheTimeUntilThen(t *testing.T) {
	const day = 24 * 3600 * second
	for startsAfter, isPending := range map[uint64]bool{day / 2: false, 2 * day: true} {
		h := newHarness(t).synced()
		restore := recovery(h.s, 0)
		restore.WallUS = int64(h.s.EntryTimeUS()) + h.s.ClocksOffsetUS() + int64(365*day)
		if err := h.s.RecoverAsNewCluster(restore); err != nil {
			t.Fatal(err)
		}
		h.index = h.s.Index()
		jump := h.syncCmd(365*day + startsAfter)
		jump.GetSyncTime().Several = false
		h.ok(jump)
		if clock := h.s.WallClock(); (clock.GetPendingUs() > 0) != isPending || (clock.GetConfirmedUs() > 0) != isPending {
			t.Errorf("a start %d µs after the recovery: %v", startsAfter, clock)
		}
	}
}

// The survivor's clock was far ahead, and is set right before the recovery.
func TestRecoveryForgetsTheErrorOfASurvivorsClock(t *testing.T) {
	const wrongUS = 20 * 24 * 3600 * int64(second)
	h := newHarness(t).synced()
	restore, report := recovery(h.s, 0), h.syncCmd(0)
	report.GetSyncTime().Clocks = []*wire.VoterClock{{Node: restore.Voter, OffsetUs: h.s.ClocksOffsetUS() + wrongUS}}
	h.ok(report)
	restore.WallUS = int64(h.s.EntryTimeUS()) + h.s.ClocksOffsetUS() + int64(second)
	if err := h.s.RecoverAsNewCluster(restore); err != nil {
		t.Fatal(err)
	}
	if clock := h.s.WallClock(); clock.GetConfirmedUs() != second || clock.ClockOf(restore.Voter).GetOffsetUs() != clock.GetOffsetUs() {
		t.Errorf("the record is %v", clock)
	}
}

func TestLongJumpIsPending(t *testing.T) {
	for name, change := range map[string]func(*wire.SyncTime){
		"several clocks": func(c *wire.SyncTime) { c.OffsetUs += wire.AgreedTimeJumpMax.Microseconds() },
		"one clock": func(c *wire.SyncTime) {
			c.OffsetUs += wire.TimeJumpMax.Microseconds()
			c.Several = false
		},
	} {
		h := newHarness(t).synced()
		jump, before := h.syncCmd(10*second), h.s.TimeUS()
		change(jump.GetSyncTime())
		h.ok(jump)
		pending := h.s.WallClock().GetPendingUs()
		if pending == 0 || h.s.TimeUS() != before {
			t.Errorf("%s: %v", name, h.s.WallClock())
		}
		jump.GetSyncTime().Decision = wire.JumpDecision_JUMP_DECISION_CONFIRM
		h.ok(jump)
		if h.s.WallClock().GetPendingUs() != 0 || h.s.TimeUS() != before+pending {
			t.Errorf("%s, confirmed: %v", name, h.s.WallClock())
		}
	}
}

// TestRestorePausesTTLs: a session has a quarter of its TTL left at the restored moment. The jump may be shorter or longer than
// the TTL.
func TestRestorePausesTTLs(t *testing.T) {
	for _, jump := range []uint64{ttl / 2, 10 * ttl} {
		h := newHarness(t).synced()
		h.open("s", "w1")
		h.tick(ttl * 3 / 4)
		restore := recovery(h.s, 0)
		restore.PausesTTLs = true
		if err := h.s.RecoverAsNewCluster(restore); err != nil {
			t.Fatal(err)
		}
		h.index = h.s.Index()
		end := h.ok(h.syncCmd(jump)).TimeUs + ttl/4
		for h.s.TimeUS() < end-ttl/8 {
			h.entry(h.expireCmd("s"))
			s, _ := h.s.Session("s")
			if got := s.ExpiresUS; got != end {
				t.Fatalf("after a jump of %d, the session expires at %d, want %d", jump, got, end)
			}
			h.tick(ttl / 8)
		}
	}
}

// TestRestorePausesWaits: the jump after a restore moves the deadlines of waits, and no other timer. The correction is not
// lost in a second restore.
func TestRestorePausesWaits(t *testing.T) {
	const jump = 10 * ttl
	h := newHarness(t).attached().synced()
	due := h.s.TimeUS() + ttl
	h.ok(with(h.writeCmd("s", "c", 1, 0), func(c *wire.Command) {
		c.GetWrite().Timers = []*wire.TimerChange{
			{Id: &wire.TimerID{Name: "retried alarm"}, DueUs: due, State: &wire.TimerState{ScheduledUs: due}},
			{Id: wire.TaskTimer("waits", ""), DueUs: due, State: &wire.TimerState{Waiting: wire.WaitPrefix + "approval"}},
		}
	}))
	for _, round := range []struct {
		pauses bool
		shift  uint64
	}{{false, 0}, {true, jump}, {true, 2 * jump}} {
		restore := recovery(h.s, 0)
		restore.ClusterID = fmt.Appendf(nil, "cluster-%08d", round.shift/jump)
		restore.PausesTTLs = round.pauses
		if err := h.s.RecoverAsNewCluster(restore); err != nil {
			t.Fatal(err)
		}
		h.index = h.s.Index()
		h.ok(h.syncCmd(jump))
		var got []uint64
		for _, timer := range h.row("s").GetTimers() {
			timer = h.s.CorrectWait(timer)
			got = append(got, timer.GetDueUs(), timer.GetState().GetScheduledUs())
		}
		if want := []uint64{due, due, due + round.shift, 0}; !slices.Equal(got, want) {
			t.Errorf("after the restore %+v, the times are %v, want %v", round, got, want)
		}
		if n := h.s.CountWaits(); n != 1 {
			t.Errorf("%d tasks wait, want 1", n)
		}
	}
}
