package group

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// TestTrappedLeaderStops: a node whose raft refuses its writes for longer than a
// former leadership can take to be handed on stops.
func TestTrappedLeaderStops(t *testing.T) {
	t.Parallel()
	clock := &setClock{now: time.Second}
	g := &Group{cfg: Config{Clock: clock, Timings: Timings{RPC: time.Second, Election: time.Second}}}
	r := &Term{}
	for _, err := range []error{raft.ErrLeadershipTransferInProgress, raft.ErrLeadershipLost, raft.ErrLeadershipTransferInProgress} {
		if got := g.checkStuckTransfer(r, err); !errors.Is(got, err) {
			t.Errorf("%v, want %v", got, err)
		}
	}
	if err := g.fatal.Load(); err != nil {
		t.Fatalf("it has stopped at once: %v", *err)
	}
	clock.now = time.Hour
	_ = g.checkStuckTransfer(r, raft.ErrLeadershipTransferInProgress)
	if err := g.fatal.Load(); err == nil || wire.CodeOf(*err) != wire.Code_INTERNAL {
		t.Error("it goes on")
	}
}
