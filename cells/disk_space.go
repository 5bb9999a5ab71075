package cells

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// methodSpareBytes returns Config.SpareBytes of a cell.
var methodSpareBytes = peer.Method[struct{}, uint64]{Name: "cell.spare-bytes", ServedBy: peer.NodeOfCell}

func (c *Client) serveSpareBytes(ctx context.Context, _ struct{}) (uint64, error) {
	return c.cfg.SpareBytes(ctx), nil
}

// checkDisks fails if the sessions of a handoff would make the disks of its target low. The budgets do not tell that, and a
// handoff that has begun cannot be undone.
func (c *Client) checkDisks(ctx context.Context, cmd *wire.ExpectSlots) error {
	target := cmd.GetHandoff().GetTarget()
	spare, err := Call(ctx, c, target, methodSpareBytes, struct{}{})
	if err == nil && spare < cmd.GetDiskBytes() {
		err = wire.Errorf(
			wire.Code_BUDGET_EXCEEDED,
			"the next slots have %d MB, but the disks of cell %s have room for %d MB: enlarge them",
			cmd.GetDiskBytes()/1e6,
			c.Name(target),
			spare/1e6,
		)
	}
	return err
}
