package store

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// S13: an upgraded session goes to no older worker, whether by a migration that began earlier, a new
// migration, a batch or an assignment.
func TestUpgradedSessionGoesToNoOlderWorker(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	h.open("old", "w1")
	h.ok(with(registerCmd("w1", "newer", h.owner("w1").Incarnation), func(c *wire.Command) { c.GetRegisterWorker().StateVersion = 2 }))
	h.ok(h.assignCmd("s", "w1"))
	h.ok(h.assignCmd("old", "w1"))
	m, r := h.begin("s", "w2"), h.row("s")
	h.ok(
		&wire.Command{
			Kind: &wire.Command_Write{
				Write: &wire.Write{
					Session: "s",
					Epoch:   r.Epoch,
					Owner:   r.Owner,
					Origin:  &wire.Write_Hook{Hook: &wire.HookOrigin{Upgrade: true}},
				},
			},
		},
	)
	h.refuse(wire.Code_STATE_TOO_NEW, h.pivotCmd(m))
	h.ok(abortCmd(m.Id))
	h.refuse(wire.Code_STATE_TOO_NEW, h.beginCmd("s", "w2", "again"))
	h.ok(&wire.Command{Kind: &wire.Command_MoveIdle{MoveIdle: &wire.MoveIdle{
		Source: r.Owner, Number: 1, Targets: []*wire.Owner{h.owner("w2")}, Moves: []*wire.PlannedMove{{Session: "s", Epoch: r.Epoch}},
	}}})
	h.ok(fenceCmd(h.owner("w1")))
	h.refuse(wire.Code_STATE_TOO_NEW, h.assignCmd("s", "w2"))
	if list := h.s.OwnerlessSessions(state.Page{Limit: 9}); len(list) != 1 || list[0].ID != "old" || h.s.UnreadableSessions() != 1 {
		t.Errorf("to be assigned: %v; %d are unreadable", list, h.s.UnreadableSessions())
	}
}

func TestSessionWithoutOwnerIsClosed(t *testing.T) {
	h := newHarness(t)
	h.open("s", "w1")
	epoch := h.row("s").Epoch
	h.refuse(wire.Code_OWNER_VALID, commandOf(&wire.CloseUnowned{Session: "s", Epoch: epoch}))
	h.ok(fenceCmd(h.owner("w1")))
	h.refuse(wire.Code_STALE_EPOCH, commandOf(&wire.CloseUnowned{Session: "s", Epoch: epoch - 1}))
	h.ok(commandOf(&wire.CloseUnowned{Session: "s", Epoch: epoch}))
	h.refuse(wire.Code_SESSION_CLOSED, commandOf(&wire.CloseUnowned{Session: "s", Epoch: epoch}))
}

// S13: a session without space can still be upgraded, because only then can its handlers delete from it.
func TestUpgradeNeedsNoSpace(t *testing.T) {
	h := newHarness(t)
	h.ok(with(h.openCmd("s", "w1"), func(c *wire.Command) { c.GetOpen().Identity = "ada" }))
	write := func(isUpgrade bool, key string, bytes int) *wire.Command {
		return h.hookCmd(func(w *wire.Write) {
			w.GetHook().Upgrade = isUpgrade
			w.Changes = []*wire.Change{{Key: key, Value: make([]byte, bytes)}}
		})
	}
	h.ok(commandOf(&wire.SetLimits{IdentityQuota: &wire.Quota{Bytes: 1}}))
	h.refuse(wire.Code_QUOTA_EXCEEDED, write(false, "a", 1))
	h.ok(write(true, "a", 2*upgradeAllowance))

	h.useUpBudget(0)
	h.refuse(wire.Code_BUDGET_EXCEEDED, write(false, "b", 1))
	h.refuse(wire.Code_BUDGET_EXCEEDED, write(true, "b", upgradeAllowance))
	h.ok(write(true, "b", upgradeAllowance/2))
	h.ok(write(true, "a", 2*upgradeAllowance+1)) // what it replaces does not count
}
