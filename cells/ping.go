package cells

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// A ping fails on a node of another cell than its request names. Clients cause the pings of single nodes, so those use
// their lane.
var (
	methodPing     = peer.Method[*wire.CellCall, pong]{Name: "cell.ping", ServedBy: peer.AnyNode}
	methodPingNode = peer.Method[*wire.CellCall, pong]{Name: "session.ping", ServedBy: peer.AnyNode, Lane: peer.SessionLane}
)

// pong is a node's response to a ping.
type pong struct {
	Leads  bool // the node leads its cell
	Serves bool // the node has a leader, and serves the users of the calling node
}

func (h *Health) servePing(_ context.Context, call *wire.CellCall) (pong, error) {
	var own uint32
	var refusal error
	h.cfg.read(func(cells state.Cells) { own, refusal = cells.ID(), checkEnvelope(cells, call, false) })
	if own != call.GetCell() {
		return pong{}, errOtherCell(call.GetCell())
	}
	if err := h.cfg.CheckReady(); err != nil {
		return pong{}, err
	}
	leader, _ := h.cfg.Log.Leader()
	return pong{Leads: h.cfg.Log.IsLeader(), Serves: refusal == nil && leader != "" && h.cfg.Serves()}, nil
}

// contactServes reports whether the node that gets the requests to a destination shows within silentAfter that it serves.
func (h *Health) contactServes(ctx context.Context, to destination) bool {
	addrs := h.addrsOf(to)
	if len(addrs) == 0 {
		return false
	}
	var req *wire.CellCall
	h.cfg.read(func(cells state.Cells) { req = newEnvelope(cells, to.cell) })
	ctx, cancel := context.WithTimeout(ctx, silentAfter)
	defer cancel()
	p, err := methodPingNode.Call(ctx, h.cfg.Peers, addrs[0], req)
	return err == nil && p.Serves
}

// pingAll pings all nodes of a cell at once. It returns the address of the first node whose response is wanted, or else
// of any node that has responded, or else "".
func (h *Health) pingAll(ctx context.Context, cell uint32, timeout time.Duration, wanted func(pong) bool) (addr string, found bool) {
	var workers []*wire.WorkerRow
	var req *wire.CellCall
	h.cfg.read(func(cells state.Cells) { workers, req = cells.Record(cell).GetWorkers(), newEnvelope(cells, cell) })
	h.update(cell, func(row *cellHealth) {
		if row.forced {
			workers = nil
		}
	})
	type response struct {
		addr   string // empty after an error
		wanted bool
	}
	responses := make(chan response, len(workers))
	var pings sync.WaitGroup
	defer pings.Wait()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, w := range workers {
		pings.Go(func() {
			var r response
			if p, err := methodPing.Call(ctx, h.cfg.Peers, w.GetEndpoint().MgmtAddr(), req); err == nil {
				r = response{w.GetEndpoint().MgmtAddr(), wanted(p)}
			}
			responses <- r
		})
	}
	for range workers {
		r := <-responses
		if r.wanted {
			return r.addr, true
		}
		addr = cmp.Or(addr, r.addr)
	}
	return addr, false
}
