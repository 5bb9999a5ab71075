package state

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Rank is a place in the list of a tag. Higher orders come first, and equal orders are sorted by id.
type Rank struct {
	Order int64 // its magnitude is at most wire.OrderMax
	ID    string
}

// Compare returns a negative number if p comes before q in a list, and a positive number if it comes after q.
func (p Rank) Compare(q Rank) int {
	return cmp.Or(cmp.Compare(q.Order, p.Order), strings.Compare(p.ID, q.ID))
}

func (p Rank) key(k table.Key) table.Key { return k.Uint(uint64(wire.OrderMax - p.Order)).Text(p.ID) }

func cutRank(k table.Key) Rank {
	distance, k := k.CutUint()
	id, _ := k.CutText()
	return Rank{wire.OrderMax - int64(distance), id}
}

// TagQuery selects a page of the sessions that have a tag.
type TagQuery struct {
	Tag string
	// Prefix selects the ids that begin with it. It must contain a whole type, as "doc:" and "doc:2025-" do.
	Prefix string
	// Own selects the sessions that were opened by the user whom the tag names, and Others selects all the others.
	Own, Others bool
	// After is the Next of the previous page, or nil.
	After *Rank
	Limit int // at least 1
	// User, if set, has asked with credentials from the Unix time IssuedUS. The page omits the sessions for which these
	// credentials are revoked.
	User     string
	IssuedUS int64
}

// Tagged is a session in the list of a tag.
type Tagged struct {
	Rank
	Summary []byte
	// Departed is set for the copy that a cell keeps of a session that it has exported. The copy is out of date once
	// the other cell has imported the session.
	Departed bool
}

// TagPage is a part of the list of a tag.
type TagPage struct {
	Sessions []Tagged
	// Next is nil on the last page. Otherwise the page has all sessions up to and including that rank, which may be
	// fewer than the limit, or none.
	Next *Rank
}

// MergeTagPages returns one page of up to limit sessions, given pages that different sources have returned for one
// query. A session that is in several of them appears once.
func MergeTagPages(pages []TagPage, limit int) (merged TagPage) {
	var all []Tagged
	for _, p := range pages {
		all = append(all, p.Sessions...)
		if p.Next != nil && (merged.Next == nil || p.Next.Compare(*merged.Next) < 0) {
			merged.Next = p.Next
		}
	}
	slices.SortStableFunc(all, func(a, b Tagged) int { return a.Compare(b.Rank) })
	seen := make(map[string]bool, len(all))
	for _, t := range all {
		switch {
		case merged.Next != nil && t.Compare(*merged.Next) > 0: // some source has not been read that far
			return merged
		case seen[t.ID]:
		case len(merged.Sessions) == limit:
			merged.Next = new(merged.Sessions[limit-1].Rank)
			return merged
		default:
			seen[t.ID] = true
			merged.Sessions = append(merged.Sessions, t)
		}
	}
	return merged
}

// ListByTag returns this cell's part of a page. That includes the sessions which the cell has exported in an unfinished
// handoff, because the other cell may not have them yet. The number of rows that it reads depends on q.Limit, and not on
// the number of sessions.
func (v View) ListByTag(q TagQuery) TagPage {
	var pages []TagPage
	for _, isOpeners := range []bool{true, false} {
		isWanted := q.Others
		if isOpeners {
			isWanted = q.Own
		}
		if isWanted {
			tagRange := appendTagRange(nil, q.Tag, wire.TypePrefix(q.Prefix), isOpeners)
			pages = append(pages, q.collect(v.presentWithTag(tagRange, q.start())), q.collect(v.departedWithTag(tagRange, q.start())))
		}
	}
	page := MergeTagPages(pages, q.Limit)
	visible := page.Sessions[:0]
	for _, t := range page.Sessions {
		if s, isRevoked := v.headerOfTagged(t, &q); !isRevoked && !s.Closing {
			t.Summary = slices.Clone(listingOf(v.tables, s).GetSummary())
			visible = append(visible, t)
		}
	}
	page.Sessions = visible
	return page
}

// start returns the key, within a range of appendTagRange, at which a page begins.
func (q *TagQuery) start() table.Key {
	switch {
	case q.After == nil:
		return nil
	case q.After.ID < q.Prefix:
		return Rank{q.After.Order, q.Prefix}.key(nil)
	}
	return q.After.key(nil).PrefixEnd()
}

func (v View) presentWithTag(tagRange, from table.Key) iter.Seq[Tagged] {
	return func(yield func(Tagged) bool) {
		for key := range sessionsByTag.Scan(v.tables, table.Range{Prefix: tagRange, From: from}) {
			if !yield(Tagged{Rank: cutRank(key)}) {
				return
			}
		}
	}
}

func (v View) departedWithTag(tagRange, from table.Key) iter.Seq[Tagged] {
	return func(yield func(Tagged) bool) {
		for e := range exportedTags.Scan(v.tables, table.Range{Prefix: append(table.NewKey().Uint(v.departures), tagRange...), From: from}) {
			if !yield(Tagged{Rank: e.Rank, Departed: true}) {
				return
			}
		}
	}
}

// skippedMax bounds the sessions outside a query's prefix that one page passes over in one range of keys (P9).
const skippedMax = 1000

// collect returns the page that the query selects from some sorted sessions, without summaries.
func (q *TagQuery) collect(sessions iter.Seq[Tagged]) (page TagPage) {
	skipped := 0
	for t := range sessions {
		switch {
		case len(page.Sessions) == q.Limit:
			page.Next = new(page.Sessions[q.Limit-1].Rank)
			return page
		case strings.HasPrefix(t.ID, q.Prefix):
			page.Sessions = append(page.Sessions, t)
		case skipped < skippedMax:
			skipped++
		// The caller must not learn an id outside its prefix (P7), so Next is the start of an order.
		case t.ID < q.Prefix:
			page.Next = &Rank{Order: t.Order}
			return page
		case t.Order > -wire.OrderMax:
			page.Next = &Rank{Order: t.Order - 1}
			return page
		default:
			return page
		}
	}
	return page
}

// headerOfTagged returns the header of a session in a list, and whether the query's user is revoked in that session.
func (v View) headerOfTagged(t Tagged, q *TagQuery) (s *Session, isRevoked bool) {
	var revocations []*wire.Revocation
	if t.Departed {
		e := exported.Get(v.tables, (&handoffKey{v.departures, t.ID}).key(table.NewKey()))
		s, revocations = &e.header, e.parcel.GetRevocations()
	} else {
		s = Sessions.Get(v.tables, SessionKey(table.NewKey(), t.ID))
	}
	if q.User == "" {
		return s, false
	}
	revocations = append(revocations, revocationOf(v.tables, t.ID, ""), revocationOf(v.tables, t.ID, q.User))
	return s, slices.ContainsFunc(revocations, func(r *wire.Revocation) bool {
		coversUser := r.GetIdentity() == "" || r.GetIdentity() == q.User
		return r != nil && coversUser && q.IssuedUS <= r.IssuedUs
	})
}
