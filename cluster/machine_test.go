package cluster

import (
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// Followers wait for their own barriers and for published messages, but not for the
// leader's barriers or for ordinary writes.
func TestAwaitedCommands(t *testing.T) {
	write := func(kind wire.KeyOpKind) *wire.Command {
		return &wire.Command{Kind: &wire.Command_KeyWrite{KeyWrite: &wire.KeyWrite{Ops: keyOp(kind)}}}
	}
	for _, c := range []struct {
		cmd             *wire.Command
		forwarded, want bool
	}{
		{tick(), false, false},
		{tick(), true, true},
		{write(wire.KeyOpKind_KEY_OP_KIND_PUBLISH), false, true},
		{write(wire.KeyOpKind_KEY_OP_KIND_SET), true, false},
	} {
		if got := (machine{}).FollowersAwait(c.cmd, c.forwarded); got != c.want {
			t.Errorf("Awaited(%v, %v) = %v", c.cmd, c.forwarded, got)
		}
	}
}
