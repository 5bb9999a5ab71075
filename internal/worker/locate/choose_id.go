package locate

import (
	"context"
	"crypto/sha256"
	"io"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// drawsMax bounds the search for an id. It finds a given slot with a probability of 99.97%.
const drawsMax = 8 * wire.Slots

// ChooseID returns id, which is random, or another random id, such that the session's cell responds. If nearby is
// set, that is this node's cell, provided that it has slots. Otherwise all cells get their share.
func (r *Router) ChooseID(ctx context.Context, id string, nearby bool) string {
	if r.accepts(ctx, id, nearby) {
		return id
	}
	if nonce := r.drawNonce(ctx, nearby); nonce != nil {
		return wire.GeneratedID(nonce)
	}
	return id
}

// drawNonce returns a random nonce whose generated id ChooseID would accept, or nil.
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

// accepts reports whether ChooseID may return id. It avoids the slots that this cell is handing off.
func (r *Router) accepts(ctx context.Context, id string, nearby bool) bool {
	var cell uint32
	var here, leaving, hasSlots bool
	r.cfg.View(func(st *store.Reader) {
		own := st.Cells().Own()
		cell, here = st.Cells().CellOf(id)
		leaving, hasSlots = own.GetOutgoing().Contains(wire.SlotOf(id)), own.SlotCount() > int(own.GetOutgoing().GetCount())
	})
	if here || leaving {
		return !leaving
	}
	return !(nearby && hasSlots) && r.cfg.Cells.Responds(ctx, cell)
}

// IsNearby reports whether ChooseID with nearby would keep id.
func (r *Router) IsNearby(id string) bool { return r.accepts(r.ctx, id, true) }

// NearbyNonce returns the nonce of a generated id for which IsNearby holds. It returns nil if there is one cell, or no such id.
func (r *Router) NearbyNonce() []byte {
	var enabled bool
	r.cfg.View(func(st *store.Reader) { enabled = st.Cells().Enabled() })
	if !enabled {
		return nil
	}
	return r.drawNonce(r.ctx, true)
}
