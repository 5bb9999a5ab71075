package locate

import (
	"context"
	"crypto/sha256"
	"io"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// drawsMax bounds the random session ids that are tried in search of an id in a suitable cell. Ids hash to wire.Slots
// slots, and even if only one slot is suitable, this many tries find it with a probability of 99.97%.
const drawsMax = 8 * wire.Slots

// ChooseID returns a random id for a new session. The id determines the session's cell, so ChooseID keeps the proposed
// random id only if its cell is suitable, and otherwise draws another id. If nearby is set, only this node's cell is
// suitable, unless that cell takes no sessions. Otherwise any cell that responds is suitable, so sessions spread over
// all cells. If the search fails, ChooseID returns the proposed id.
func (r *Router) ChooseID(ctx context.Context, id string, nearby bool) string {
	if r.accepts(ctx, id, nearby) {
		return id
	}
	if nonce := r.drawNonce(ctx, nearby); nonce != nil {
		return wire.GeneratedID(nonce)
	}
	return id
}

// drawNonce searches for a random nonce from which wire.GeneratedID derives a session id in a suitable cell, as
// ChooseID defines it. It returns nil if it finds none within drawsMax tries, or if ctx ends.
func (r *Router) drawNonce(ctx context.Context, nearby bool) []byte {
	var random [sha256.Size]byte
	if _, err := io.ReadFull(r.cfg.Rand, random[:]); err != nil {
		return nil
	}
	for i := 0; i < drawsMax && ctx.Err() == nil; i++ {
		if random = sha256.Sum256(random[:]); r.accepts(ctx, wire.GeneratedID(random[:wire.IDBytes]), nearby) {
			return random[:wire.IDBytes]
		}
	}
	return nil
}

// accepts reports whether a new session with this id would be in a suitable cell, as ChooseID defines it. It refuses an
// id in a range of ids (a slot) that this cell is handing over to another cell.
func (r *Router) accepts(ctx context.Context, id string, nearby bool) bool {
	var cell uint32
	var here, leaving, hasSlots bool
	r.cfg.View(func(st *state.Reader) {
		own := st.Cells().Own()
		cell, here = st.Cells().CellOf(id)
		leaving, hasSlots = own.GetOutgoing().Contains(wire.SlotOf(id)), own.SlotCount() > int(own.GetOutgoing().GetCount())
	})
	if here || leaving {
		return !leaving
	}
	return !(nearby && hasSlots) && r.cfg.Cells.Responds(ctx, cell)
}

// IsNearby reports whether a new session with this id would be in this node's own cell. If this cell takes no new
// sessions, any cell that responds counts as nearby.
func (r *Router) IsNearby(id string) bool { return r.accepts(r.ctx, id, true) }

// NearbyNonce returns a random nonce from which wire.GeneratedID derives a session id that IsNearby accepts. The node
// offers the nonce to a client that would otherwise open a session in another cell. The result is nil if the cluster
// has only one cell, or if no such nonce is found.
func (r *Router) NearbyNonce() []byte {
	var enabled bool
	r.cfg.View(func(st *state.Reader) { enabled = st.Cells().Enabled() })
	if !enabled {
		return nil
	}
	return r.drawNonce(r.ctx, true)
}
