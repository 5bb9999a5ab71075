package operator

import (
	"context"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func timeJumpOf(st *state.Reader) admin.TimeJump {
	return admin.TimeJump{PendingUS: st.WallClock().GetPendingUs(), TotalUS: st.JumpedUS()}
}

func (o *Operator) decideTimeJump(ctx context.Context, d admin.TimeJumpDecision) (out admin.TimeJump, err error) {
	var recorded *wire.WallClock
	var voters []string
	o.cfg.State.View(func(st *state.Reader) {
		recorded = st.WallClock()
		_, voters = st.Voters()
	})
	if d.PendingUS == 0 || d.PendingUS != recorded.GetPendingUs() {
		return out, wire.Errorf(wire.Code_NO_SUCH_JUMP, "no jump of log time of this length is pending; see the cluster's status")
	}
	c := &wire.SyncTime{
		ReplacesUs: recorded.GetOffsetUs(), OffsetUs: recorded.GetOffsetUs() + int64(d.PendingUS), Several: len(voters) > 1,
		Decision: wire.JumpDecision_JUMP_DECISION_CONFIRM,
	}
	if d.Dismiss {
		c.Decision = wire.JumpDecision_JUMP_DECISION_DISMISS
	}
	err = o.proposeOne(
		ctx,
		&wire.Command{Kind: &wire.Command_SyncTime{SyncTime: c}},
		"the jump has been decided meanwhile; see the cluster's status",
	)
	o.cfg.State.View(func(st *state.Reader) { out = timeJumpOf(st) })
	return out, err
}
