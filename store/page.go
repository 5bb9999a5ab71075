package store

import (
	"slices"
	"strings"

	"github.com/tidwall/btree"
)

// Page selects sessions in ascending order of id. To get the next page, set After to
// the last id of this page; sessions opened or closed in between do not disturb it.
type Page struct {
	Prefix string // only ids with this prefix
	After  string // only greater ids; empty: from the first
	Limit  int
}

// matchID reports whether id belongs on the page, and whether the scan should continue.
// found is the number of ids on the page so far.
func (p Page) matchID(id string, found int) (include, more bool) {
	if found >= p.Limit || !strings.HasPrefix(id, p.Prefix) {
		return false, false
	}
	return id != p.After || p.After == "", true
}

// startID returns the id at which the scan begins.
func (p Page) startID() string { return max(p.Prefix, p.After) }

// Sessions returns a page of all sessions.
func (s *Store) Sessions(p Page) []Summary {
	var list []Summary
	s.sessions.Ascend(slot{live: rowWithID(p.startID())}, func(e slot) bool {
		include, more := p.matchID(e.id(), len(list))
		if include {
			list = append(list, s.summary(s.rowOf(e)))
		}
		return more
	})
	return list
}

// SessionsOf returns a page of the sessions of a worker, under any incarnation.
func (s *Store) SessionsOf(worker string, p Page) []Summary {
	return s.mergePage(p, allSessionIDs, func(o owner) bool { return o.worker == worker }, anyStateVersion)
}

// OwnsAnySession reports whether a worker owns any session, under any incarnation.
func (s *Store) OwnsAnySession(worker string) bool {
	return len(s.SessionsOf(worker, Page{Limit: 1})) > 0
}

// OwnerlessSessions returns a page of the sessions without a valid owner. Its cost grows with
// the number of owning incarnations and with the page size; it does not visit sessions
// that have a valid owner. It omits the sessions that no worker can read.
func (s *Store) OwnerlessSessions(p Page) []Summary {
	return s.mergePage(p, allSessionIDs, func(o owner) bool { return !s.isValidOwner(o) }, s.NewestReadableVersion())
}

// OwnerlessAwakeSessions is like OwnerlessSessions, but returns only sessions that have an alarm, or
// had a client when they lost their owner.
func (s *Store) OwnerlessAwakeSessions(p Page) []Summary {
	awake := func(g *ownerIndex) *btree.BTreeG[string] { return g.awake }
	return s.mergePage(p, awake, func(o owner) bool { return !s.isValidOwner(o) }, s.NewestReadableVersion())
}

func allSessionIDs(g *ownerIndex) *btree.BTreeG[string] { return g.ids }

// mergePage returns a page of the sessions of all matching owners. part selects which
// of an owner's id sets to read. Sessions with a state version above newest are omitted.
func (s *Store) mergePage(p Page, part func(*ownerIndex) *btree.BTreeG[string], match func(owner) bool, newest uint32) []Summary {
	var ids []string
	for o, g := range s.byOwner { // sorted below
		omitted := g.countNewerThan(newest)
		if !match(o) || omitted == g.ids.Len() {
			continue
		}
		n := 0
		part(g).Ascend(p.startID(), func(id string) bool {
			include, more := p.matchID(id, n)
			if include && (omitted == 0 || s.row(id).stateVersion <= newest) {
				n++
				ids = append(ids, id)
			}
			return more
		})
	}
	slices.SortFunc(ids, strings.Compare)
	ids = ids[:min(len(ids), max(p.Limit, 0))]
	list := make([]Summary, len(ids))
	for i, id := range ids {
		list[i] = s.summary(s.row(id))
	}
	return list
}
