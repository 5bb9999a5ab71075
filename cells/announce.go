package cells

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// announceTimeout bounds the wait for a cell that does not respond. It is below the time after which a client
// avoids a node.
const announceTimeout = 500 * time.Millisecond

var methodAnnounce = peer.Method[*wire.CellVersion, *wire.Tick]{Name: "cell.announce", ServedBy: peer.LeaderOfCell}

// AwaitAnnounced returns when the other cells have a version of this cell's record, so that their messages reach the
// sessions that were opened under it (C11). It does not wait for a cell that fails, and returns at once for a version
// that it has waited for before.
func (c *Client) AwaitAnnounced(ctx context.Context, version uint64) {
	if version <= c.announced.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout+announceTimeout/4)
	defer cancel()
	if _, err := Call(ctx, c, c.ID(), methodAnnounce, &wire.CellVersion{Version: version}); err == nil {
		c.announced.Store(version) // a race may store a lower version, which only costs another call
	}
}

// serveAnnounce serves AwaitAnnounced.
func (e *exchange) serveAnnounce(ctx context.Context, v *wire.CellVersion) (*wire.Tick, error) {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	for {
		var others []*wire.CellRecord
		e.client.read(func(cells state.Cells) { others = cells.Others() })
		expired, waits := ctx.Err() != nil, false
		e.mu.Lock()
		for _, other := range others {
			switch state := e.cells[other.GetId()]; {
			case state == nil: // this leader is only beginning
				waits = true
			case state.accepted < v.GetVersion() && state.err == nil && !state.late:
				waits, state.late = true, expired
			}
		}
		visited := e.visited
		e.mu.Unlock()
		if !waits || expired {
			return &wire.Tick{}, nil
		}
		select {
		case <-visited:
		case <-ctx.Done():
		}
	}
}
