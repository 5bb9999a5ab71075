package cells

import (
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// foundMax bounds the addresses that a node remembers for a cell, besides those of the roster.
const foundMax = 8

// destination is a cell, and whether a request needs its leader or any of its nodes.
type destination struct {
	cell     uint32
	servedBy peer.Servers
}

// contact is the node at which the last request to a destination has ended.
type contact struct {
	addr   string
	failed bool
}

// addrsOf returns the management addresses of a cell's nodes, in the order in which to try them. Nodes begin at
// different places, so that their requests spread.
func (h *Health) addrsOf(to destination) (addrs []string) {
	var fenced []string
	var recovering bool
	h.cfg.read(func(cells state.Cells) {
		recovering = cells.Recovering() || cells.IsFenced(to.cell)
		for _, w := range cells.Record(to.cell).GetWorkers() {
			if w.GetState() == wire.WorkerState_WORKER_STATE_FENCED {
				fenced = append(fenced, w.GetEndpoint().MgmtAddr())
			} else {
				addrs = append(addrs, w.GetEndpoint().MgmtAddr())
			}
		}
	})
	first := xxhash.Sum64String(h.cfg.Self) % uint64(max(len(addrs), 1))
	addrs = slices.Concat(addrs[first:], addrs[:first], fenced)
	var last contact
	var found []string
	h.update(to.cell, func(row *cellHealth) { last, found = row.contacts[to.servedBy], row.found })
	if recovering {
		addrs = slices.Concat(found, slices.DeleteFunc(addrs, func(a string) bool { return slices.Contains(found, a) }))
	}
	switch i := slices.Index(addrs, last.addr); {
	case i >= 0 && last.failed:
		return slices.Concat(addrs[i+1:], addrs[:i+1])
	case i >= 0:
		return slices.Concat(addrs[i:], addrs[:i])
	case last.addr != "" && !last.failed: // a leader that has not registered yet
		return append([]string{last.addr}, addrs...)
	}
	return addrs
}

func (h *Health) recordSuccess(to destination, addr string) {
	h.update(to.cell, func(row *cellHealth) { row.contacts[to.servedBy] = contact{addr: addr} })
}

// recordFailure makes later requests begin at the node after addr, unless a concurrent request has chosen another node
// already. It also suspects the cell.
func (h *Health) recordFailure(to destination, addr string) {
	var own uint32
	h.cfg.read(func(cells state.Cells) { own = cells.ID() })
	addrs := h.addrsOf(to)
	h.update(to.cell, func(row *cellHealth) {
		if len(addrs) > 0 && addrs[0] == addr {
			row.contacts[to.servedBy] = contact{addr: addr, failed: true}
		}
		if to.cell != own {
			h.suspectLocked(to.cell, row)
		}
	})
}

// addFound remembers an address of a cell, for calls during a recovery.
func (h *Health) addFound(cell uint32, addr string) {
	h.update(cell, func(row *cellHealth) {
		if addr != "" && !slices.Contains(row.found, addr) {
			row.found = append([]string{addr}, row.found[:min(len(row.found), foundMax-1)]...)
		}
	})
}

// listFound returns the addresses that addFound has remembered, sorted by cell.
func (h *Health) listFound() (list []*wire.CellAddress) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, cell := range slices.Sorted(maps.Keys(h.cells)) {
		for _, addr := range h.cells[cell].found {
			list = append(list, &wire.CellAddress{Cell: cell, Addr: addr})
		}
	}
	return list
}
