package handler

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// The methods in this file are for the code that runs a handler, not for the handler.

// EffectBytesMax bounds the effects of one handler, so that they fit a proposal of the log.
const EffectBytesMax = 3 << 20

var errEffectsTooLarge = wire.Errorf(
	wire.Code_VALUE_TOO_LARGE,
	"a handler's changes, pushes, alarms, and messages to sessions and streams have at most %d bytes together",
	EffectBytesMax,
)

// EffectBytes returns an upper bound for the encoded size of a Write's effects.
func EffectBytes(w *wire.Write) int {
	n := wire.EntryOverheadBytes * (len(w.Changes) + len(w.Pushes) + len(w.Timers) + len(w.Sends))
	for _, c := range w.Changes {
		n += len(c.GetKey()) + len(c.GetValue())
	}
	for _, c := range w.Collections {
		n += state.CollectionCharge(c.GetName())
		for _, item := range c.GetItems() {
			n += state.EntryBytes(item.GetKey(), item.GetValue())
		}
	}
	for i, p := range w.Pushes {
		n += len(p) + len(w.RecipientOf(i))
	}
	for _, value := range w.SharedValues {
		n += len(value) + wire.EntryOverheadBytes
	}
	for _, user := range w.Expel {
		n += len(user) + wire.EntryOverheadBytes
	}
	n += state.ListingBytes(w.Listing)
	for _, t := range w.Timers {
		n += proto.Size(t)
	}
	for _, m := range w.Sends {
		n += len(m.GetTo()) + len(m.GetMethod()) + len(m.GetPayload()) + proto.Size(m.GetOpen())
	}
	return n
}

// End ends the handler's use of the transaction: later reads find nothing, and later writes fail. Call End when the
// handler has returned, and then call Keep or Discard.
func (tx *Tx) End() {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.ended = true
}

// Keep accepts the effects of a handler that has succeeded. It returns a Write with the effects, for the caller to
// propose, and makes them visible to the later handlers of the same Overlay. If the effects exceed EffectBytesMax, Keep
// discards them and fails with VALUE_TOO_LARGE.
func (tx *Tx) Keep() (*wire.Write, error) {
	o := tx.over
	tx.releaseStreamsOfExpelled()
	tx.closeStreamsWithSession()
	tx.dropEndedOutputs()
	w := &wire.Write{
		Pushes:      tx.pushes,
		Recipients:  tx.recipients,
		Timers:      tx.timers,
		Sends:       tx.sends,
		Close:       tx.closes,
		TtlUs:       tx.ttlUS,
		Attributes:  tx.attributes,
		Expel:       tx.expelled,
		Listing:     tx.listing,
		Collections: withoutPushedValues(o.drafts.ownChanges()),
	}
	if w.Listing != nil && len(w.Listing.Tags) == 0 {
		w.Listing = &wire.Listing{} // a removal keeps its summary out of the log
	}
	for key, b := range o.own {
		w.Changes = append(w.Changes, &wire.Change{Key: key, Value: b.value, Delete: b.delete})
	}
	shareEqualPieces(w)
	if EffectBytes(w) > EffectBytesMax {
		tx.Discard()
		return nil, errEffectsTooLarge
	}
	slices.SortFunc(w.Changes, func(a, b *wire.Change) int { return strings.Compare(a.Key, b.Key) })
	clear(o.own)
	o.drafts.keep()
	o.attributes = cmp.Or(tx.attributes, o.attributes)
	o.last, o.keptBytes, o.timers, o.closing = w.Changes, o.bytes, append(o.timers, tx.timers...), o.closing || tx.closes
	if len(w.Changes) > 0 || tx.advances {
		o.label = cmp.Or(tx.label, NewLabel())
	}
	return w, nil
}

// Discard drops the effects of a handler that has failed.
func (tx *Tx) Discard() {
	clear(tx.over.own)
	tx.over.bytes, tx.over.drafts.own = tx.over.keptBytes, nil
}

// SetCause replaces the Client and Seq of the transaction's Fence, and so the idempotency key that the handler gets.
// Call it before a handler runs on behalf of something other than the request itself. For example, an operator's retry
// of a failed alarm must give the handler the alarm's key.
func (tx *Tx) SetCause(client string, seq uint64) {
	tx.req.Fence.Client, tx.req.Fence.Seq = client, seq
}
