package move

import (
	"context"
	"sync"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/test/rig"
)

// A call finds the migration begun, and the log ends it before the target expects it. No later event would make the
// target give the move up.
func TestExpectedAsItEnds(t *testing.T) {
	inWorld(t, alone, func(w *world) {
		abort := sync.OnceFunc(w.abort)
		w.target.cfg.View = func(read func(*state.Reader)) {
			w.log.View(read)
			abort()
		}
		_, err := w.target.AwaitWarm(w.t.Context(), &wire.WarmReq{Migration: w.m.GetId(), Clients: [][]byte{[]byte("client")}})
		rig.Must(w.t, err)
		w.checkEnd(wire.Phase_PHASE_ABORTED)
	})
}

// The target holds no more bytes of snapshots than its bound. The source waits until there is space.
func TestTransferWaitsForSpace(t *testing.T) {
	inWorld(t, alone, func(w *world) {
		s := w.sessions["a"]
		s.live = make([]byte, 2*migrate.TransferWindow*migrate.ChunkBytes)
		others := arrivingBytesMax - int64(len(s.live))/2
		if !w.target.arriving.reserve(others) {
			w.t.Fatal("no space at all")
		}
		var refused sync.Once
		w.source.cfg.Transfer = func(ctx context.Context, addr string, req *wire.TransferReq) (*wire.TransferResp, error) {
			resp, err := w.transfer(ctx, addr, req)
			if wire.CodeOf(err) == wire.Code_OVERLOADED {
				refused.Do(func() { w.target.arriving.release(others) })
			}
			return resp, err
		}
		rig.Must(w.t, w.run())
		refused.Do(func() { w.t.Error("more has arrived than there is space for") })
		w.checkEnd(wire.Phase_PHASE_PIVOTED)
		s.checkMoved()
	})
}
