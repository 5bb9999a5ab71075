package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// A session's listing is one row in its space, so it moves, sleeps and ends with the session. Each of its tags has a
// further row there, which puts the session into the index sessionsByTag. listing_tags.go reads that index.

var listings = table.Declare(&table.Table[wire.Listing]{
	ID: 170, Name: "listings", InSpace: true, Code: table.Message[wire.Listing],
	Key:    singleton[wire.Listing],
	Valid:  func(l *wire.Listing) bool { return len(l.GetTags()) > 0 && l.Check() == nil },
	Charge: ListingBytes,
})

// ListingBytes returns what a listing counts towards its session's bytes. That includes the rows of its tags.
func ListingBytes(l *wire.Listing) int {
	if len(l.GetTags()) == 0 {
		return 0
	}
	n := len(l.GetSummary()) + wire.EntryOverheadBytes
	for _, tag := range l.GetTags() {
		n += 2 * (len(tag) + wire.EntryOverheadBytes)
	}
	return n
}

// tagRow is one tag of a session's listing.
type tagRow struct {
	tag string
	Rank
	// isOpeners is set for the tag of the user who has opened the session. Such rows have a range of their own in the
	// index, so that other users cannot slow the list of a user's own sessions.
	isOpeners bool
}

func (s *Session) tagRow(tag string, order int64) tagRow {
	return tagRow{tag, Rank{order, s.ID}, s.Identity != "" && tag == wire.UserTag(s.Identity)}
}

func (t *tagRow) code(c *table.Coder) {
	c.String(&t.tag)
	c.String(&t.ID)
	c.Int(&t.Order)
	c.Bool(&t.isOpeners)
}

// appendTagRange appends the fields that the keys of all sessions with a tag, a type and a kind of opener share.
func appendTagRange(k table.Key, tag, typePrefix string, isOpeners bool) table.Key {
	return k.Text(tag).Text(typePrefix).Uint(uint64(one(isOpeners)))
}

func (t *tagRow) listKey(k table.Key) table.Key {
	return t.Rank.key(appendTagRange(k, t.tag, wire.TypePrefix(t.ID), t.isOpeners))
}

// exportedTag keeps a session in the list of a tag while the session is on its way to another cell, and the rows of its
// space are in no index. number is that of a handoffKey.
type exportedTag struct {
	number uint64
	tagRow
}

var (
	tagRows = table.Declare(&table.Table[tagRow]{
		ID: 171, Name: "tags", InSpace: true, Code: (*tagRow).code,
		Key:     func(k table.Key, t *tagRow) table.Key { return k.Tail(t.tag) },
		Indexes: []*table.Index[tagRow]{sessionsByTag},
	})
	sessionsByTag = &table.Index[tagRow]{ID: 172, Key: func(k table.Key, t *tagRow) table.Key { return t.listKey(k) }}

	exportedTags = table.Declare(&table.Table[exportedTag]{
		ID: 173, Name: "exported tags",
		Key: func(k table.Key, e *exportedTag) table.Key { return e.listKey(k.Uint(e.number)) },
		Code: func(e *exportedTag, c *table.Coder) {
			c.Uint(&e.number)
			e.code(c)
		},
	})
)

// ListingBytes returns the part of Bytes that the session's listing takes.
func (s *Session) ListingBytes() int { return s.listingBytes }

// listingOf returns a session's listing, or nil if it has none.
func listingOf(r table.Readable, s *Session) *wire.Listing {
	if s.listingBytes == 0 {
		return nil
	}
	return listings.In(&s.Rows).Get(r, nil)
}

// SetListing replaces a session's listing by l, which must be valid. A listing without tags is removed.
func (tx *Tx) SetListing(s *Session, l *wire.Listing) {
	old := listingOf(tx, s)
	for _, tag := range old.GetTags() {
		if !slices.Contains(l.GetTags(), tag) {
			tagRows.In(&s.Rows).Delete(tx, &tagRow{tag: tag})
		}
	}
	for _, tag := range l.GetTags() {
		if l.GetOrder() != old.GetOrder() || !slices.Contains(old.GetTags(), tag) {
			tagRows.In(&s.Rows).Put(tx, new(s.tagRow(tag, l.GetOrder())))
		}
	}
	tx.storeListing(s, l)
}

// storeListing replaces the row of a session's listing, and leaves the rows of its tags as they are.
func (tx *Tx) storeListing(s *Session, l *wire.Listing) {
	if len(l.GetTags()) > 0 {
		listings.In(&s.Rows).Put(tx, l)
	} else if s.listingBytes > 0 {
		listings.In(&s.Rows).Delete(tx, l)
	}
	s.listingBytes = ListingBytes(l)
}

// addTagRows puts a session whose listing was stored by storeListing into the lists of its tags.
func (tx *Tx) addTagRows(s *Session) {
	l := listingOf(tx, s)
	for _, tag := range l.GetTags() {
		tagRows.In(&s.Rows).Put(tx, new(s.tagRow(tag, l.GetOrder())))
	}
}

// removeUserTags removes the tags of some users from a session's listing.
func (tx *Tx) removeUserTags(s *Session, users []string) {
	old := listingOf(tx, s)
	if l := old.WithoutUsers(users); l != old {
		tx.SetListing(s, l)
	}
}

// exportedTagsOf returns the rows that list a session which this cell exports in its current handoff.
func (r *Reader) exportedTagsOf(s *Session) (rows []*exportedTag) {
	l := listingOf(r, s)
	for _, tag := range l.GetTags() {
		rows = append(rows, &exportedTag{r.Cells().Row().GetDepartures(), s.tagRow(tag, l.GetOrder())})
	}
	return rows
}
