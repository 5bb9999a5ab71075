package handler

import (
	"bytes"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
)

// SetListing replaces the session's listing when this handler's Write commits, or removes it if there are no tags. The
// summary is JSON, or empty. A later Expel of this handler removes its user's tag, and an earlier one does not.
// SetListing fails as wire.Listing.Check does, and with BAD_REQUEST if the session has no type.
func (tx *Tx) SetListing(tags []string, order int64, summary []byte) error {
	l := &wire.Listing{Tags: slices.Compact(slices.Sorted(slices.Values(tags))), Order: order, Summary: bytes.Clone(summary)}
	if err := l.Check(); err != nil {
		return err
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return errEnded
	}
	if len(tags) > 0 && wire.TypePrefix(tx.Session()) == "" {
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"sessions are listed by type, so a listing needs an id such as chat:1, not %q",
			tx.Session(),
		)
	}
	tx.listing = l
	return nil
}
