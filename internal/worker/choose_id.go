package worker

import (
	"context"
	"crypto/sha256"
	"io"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

const (
	// drawsMax bounds the search for an id. It finds a given slot with a probability of 99.97%.
	drawsMax = 8 * wire.Slots
	// silenceMemory is how long no ids are chosen in a cell that has not responded.
	silenceMemory = 5 * time.Second
)

// idChooser chooses the ids of sessions whose openers accept any id, so that they do not depend on a cell that is down.
type idChooser struct {
	r *Router

	mu          sync.Mutex
	silentUntil map[uint32]time.Duration // by cell
}

// ChooseID returns id, which is random, or another random id, such that the session's cell responds. If nearby is
// set, that is this node's cell, provided that it has slots. Otherwise all cells get their share.
func (r *Router) ChooseID(ctx context.Context, id string, nearby bool) string {
	if r.ids.accepts(ctx, id, nearby) {
		return id
	}
	if nonce := r.ids.drawNonce(ctx, nearby); nonce != nil {
		return wire.GeneratedID(nonce)
	}
	return id
}

// drawNonce returns a random nonce whose generated id ChooseID would accept, or nil.
func (c *idChooser) drawNonce(ctx context.Context, nearby bool) []byte {
	var random [sha256.Size]byte
	if _, err := io.ReadFull(c.r.w.cfg.Rand, random[:]); err != nil {
		return nil
	}
	for i := 0; i < drawsMax && ctx.Err() == nil; i++ {
		if random = sha256.Sum256(random[:]); c.accepts(ctx, wire.GeneratedID(random[:wire.IDBytes]), nearby) {
			return random[:wire.IDBytes]
		}
	}
	return nil
}

// accepts reports whether ChooseID may return id. It avoids the slots that this cell is handing off.
func (c *idChooser) accepts(ctx context.Context, id string, nearby bool) bool {
	var cell uint32
	var here, leaving, hasSlots bool
	c.r.w.cfg.View(func(st *store.Store) {
		own := st.Cells().Row().GetRecord()
		cell, here = st.Cells().CellOf(id)
		leaving, hasSlots = own.GetOutgoing().Contains(wire.SlotOf(id)), own.SlotCount() > int(own.GetOutgoing().GetCount())
	})
	if here || leaving {
		return !leaving
	}
	return !(nearby && hasSlots) && c.responds(ctx, cell)
}

// responds pings a cell, unless it has been silent recently.
func (c *idChooser) responds(ctx context.Context, cell uint32) bool {
	clock := c.r.w.cfg.Clock
	c.mu.Lock()
	silent := clock.Now() < c.silentUntil[cell]
	c.mu.Unlock()
	if silent || c.r.ping(ctx, cell) {
		return !silent
	}
	if ctx.Err() == nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.silentUntil[cell] = clock.Now() + silenceMemory
	}
	return false
}

// offerOtherID ends the stream of an Open with RETRY and with an id in a nearby cell, which a client that accepts
// any id uses for its next attempt. It reports false, and does nothing, if there is one cell or no such id.
func (c *idChooser) offerOtherID(link Link, message string) bool {
	var enabled bool
	c.r.w.cfg.View(func(st *store.Store) { enabled = st.Cells().Enabled() })
	if !enabled {
		return false
	}
	nonce := c.drawNonce(c.r.w.ctx, true)
	if nonce != nil {
		_ = link.Send(&wire.ServerFrame{Kind: &wire.ServerFrame_Bye{Bye: &wire.Bye{
			Code: wire.Code_RETRY, Message: message, OtherSession: wire.GeneratedID(nonce), OtherNonce: nonce,
		}}})
	}
	return nonce != nil
}
