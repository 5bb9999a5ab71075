package director

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// assignment is a session without a valid owner, and the worker that is to get it.
type assignment struct {
	was state.Summary
	to  *wire.Owner
}

// assigning is a command that makes some assignments.
type assigning struct {
	cmd  *wire.Command
	list []assignment
}

// record adds the assignments that a result reports to the timeline. requested is set if a caller waits for them.
func (a *assigning) record(t *timeline, requested bool, res *wire.Result) {
	for i := range a.list {
		if _, skipped := slices.BinarySearch(res.GetSkipped(), uint32(i)); !skipped {
			t.recordAssignment(a.list[i].was, requested, res)
		}
	}
}

// inheritMax is the number of sessions in one Inherit. Their ids fit wire.JobPlanBytesMax, however long they are.
const inheritMax = min(wire.IdleBatchMax, wire.JobTargetsMax)

// assignCommands returns the commands for assignments, which are sorted by session. The sessions of one lost owner share
// an Inherit. A sleeping session gets an Assign.
func (p *placer) assignCommands(s *state.Reader, list []assignment, by string) (cmds []assigning) {
	open := map[uint64]int{} // by lost incarnation, the index of its last command
	for _, a := range list {
		if a.was.Asleep {
			cmds = append(cmds, assigning{p.assignCommand(s, &a.was, a.to, by), []assignment{a}})
			continue
		}
		i, ok := open[a.was.Owner.GetIncarnation()]
		if !ok || len(cmds[i].list) == inheritMax {
			reason, ended := ownerlessReason(s, a.was.Owner)
			i = len(cmds)
			open[a.was.Owner.GetIncarnation()] = i
			cmds = append(
				cmds,
				assigning{
					cmd: &wire.Command{Kind: &wire.Command_Inherit{Inherit: &wire.Inherit{Reason: reason, ProcessEnded: ended, By: by}}},
				},
			)
		}
		cmds[i].inherit(a)
	}
	return cmds
}

// inherit adds an assignment to an Inherit.
func (a *assigning) inherit(next assignment) {
	c := a.cmd.GetInherit()
	to := slices.IndexFunc(c.NewOwners, func(o *wire.Owner) bool { return o.GetIncarnation() == next.to.GetIncarnation() })
	if to < 0 {
		to = len(c.NewOwners)
		c.NewOwners = append(c.NewOwners, next.to)
	}
	c.Sessions = append(c.Sessions, &wire.PlannedMove{Session: next.was.ID, Epoch: next.was.Epoch, To: uint32(to)})
	a.list = append(a.list, next)
}
