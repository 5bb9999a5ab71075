package peer

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func TestLargeReadsAreRefusedWhileTooMuchIsUnsent(t *testing.T) {
	p := newPeerPair(t, nil)
	read := Method[*wire.NodeCall, *wire.Reply]{
		Name: "read", ServedBy: AnyNode, Lane: SessionLane, IsRead: func(c *wire.NodeCall) bool { return c.GetKey() == "" },
	}
	var unsent atomic.Pointer[unsentBytes]
	read.Register(p.services, func(ctx context.Context, c *wire.NodeCall) (*wire.Reply, error) {
		unsent.Store(ctx.Value(reservationKey{}).(*reservation).unsent)
		return &wire.Reply{Payload: make([]byte, c.GetSeq())}, nil
	})
	call := func(bytes uint64, key string) error {
		_, err := read.Call(t.Context(), p.client, p.addr, &wire.NodeCall{Seq: bytes, Key: key})
		return err
	}
	awaitUnsent := func(bytes int64) {
		rig.ShortTimeout.Eventually(t, "the responses are no longer counted", func() bool { return p.server.unsent.Load() == bytes })
	}
	wantCode(t, call(1<<20, ""), wire.Code_OK)
	awaitUnsent(0)

	p.server.unsent.Add(unsentBytesMax) // of a stalled peer
	wantCode(t, call(1<<20, ""), wire.Code_OK)
	awaitUnsent(unsentBytesMax)
	p.server.unsent.Add(-unsentBytesMax)

	unsent.Load().add(unsentBytesMax / 2)
	wantCode(t, call(1<<20, ""), wire.Code_TOO_MANY)
	wantCode(t, call(1<<20, "a write"), wire.Code_OK)
	wantCode(t, call(largeBytes/2, ""), wire.Code_OK)
	unsent.Load().add(unsentBytesMax / 2)
	wantCode(t, call(largeBytes/2, ""), wire.Code_TOO_MANY)
	wantCode(t, call(100, ""), wire.Code_OK)

	p.client.Close()
	awaitUnsent(0)
}
