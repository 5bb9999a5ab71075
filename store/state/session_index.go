package state

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Sessions are indexed by their owner's incarnation. So a fence touches no session, and finding the ownerless sessions
// costs only as much as the result (S2).
var (
	sessionsByOwner = &table.Index[Session]{ID: 11, Key: func(k table.Key, s *Session) table.Key { return s.Owner.key(k).Tail(s.ID) }}
	// sessionsInUse has the sessions in use, which are assigned first when their owner is lost.
	sessionsInUse = &table.Index[Session]{ID: 12, Key: func(k table.Key, s *Session) table.Key {
		if !s.IsInUse() || s.IsAsleep() {
			return nil
		}
		return s.Owner.key(k).Tail(s.ID)
	}}
	sessionsByDue = &table.Index[Session]{ID: 13, Key: func(k table.Key, s *Session) table.Key {
		if s.workUS() == 0 {
			return nil
		}
		return s.Owner.key(k).Uint(s.workUS()).Tail(s.ID)
	}}
	sessionsByExpiry = &table.Index[Session]{ID: 14, Key: func(k table.Key, s *Session) table.Key {
		if !s.Expires() {
			return nil
		}
		return k.Uint(s.ExpiresUS).Tail(s.ID)
	}}
	sessionsWithFailures = &table.Index[Session]{ID: 15, Key: func(k table.Key, s *Session) table.Key {
		if s.kept == 0 {
			return nil
		}
		return k.Tail(s.ID)
	}}

	sessionsOfOwner = &table.Sum[Session]{ID: 16, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
		return k.Text(s.Owner.Worker).
				Uint(s.Owner.Incarnation).
				Uint(uint64(s.StateVersion)),
			table.Counts{
				1,
				one(s.HasAttachedClient()),
				int64(s.kept),
			}
	}}
	sessionsInSlot = &table.Sum[Session]{ID: 17, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
		return k.Uint(uint64(wire.SlotOf(s.ID))), table.Counts{1}
	}}
)

// ownerGroup counts the sessions of one incarnation.
type ownerGroup struct {
	owner                    Owner
	sessions, attached, kept int
	byVersion                []versionCount
}

type versionCount struct {
	version  uint32
	sessions int
}

// countNewerThan counts the sessions with a state version above version.
func (g *ownerGroup) countNewerThan(version uint32) (n int) {
	for _, v := range g.byVersion {
		if v.version > version {
			n += v.sessions
		}
	}
	return n
}

// ownerGroups returns the incarnations that have sessions.
func (r *Reader) ownerGroups() (groups []ownerGroup) {
	for key, n := range sessionsOfOwner.Scan(r, table.Range{}) {
		var o Owner
		o.Worker, key = key.CutText()
		o.Incarnation, key = key.CutUint()
		version, _ := key.CutUint()
		if len(groups) == 0 || groups[len(groups)-1].owner != o {
			groups = append(groups, ownerGroup{owner: o})
		}
		g := &groups[len(groups)-1]
		g.sessions, g.attached, g.kept = g.sessions+int(n[0]), g.attached+int(n[1]), g.kept+int(n[2])
		g.byVersion = append(g.byVersion, versionCount{uint32(version), int(n[0])})
	}
	return groups
}

// Counts are the sizes of the tables.
type Counts struct {
	Sessions int
	// Asleep counts the sleeping sessions. They are neither ownerless nor owned.
	Asleep int
	// Attached counts sessions with at least one attachment.
	Attached int
	// Migrating counts active migrations: begun, neither pivoted nor ended.
	Migrating int
	// Ownerless counts sessions whose owner is not valid.
	Ownerless int
	// Jobs counts running and paused jobs.
	Jobs int
	// Owned counts sessions by worker id, over all incarnations. OwnedAttached counts only attached sessions.
	Owned         map[string]int
	OwnedAttached map[string]int
}

// Counts returns the sizes of the tables, in O(workers).
func (r *Reader) Counts() Counts {
	c := Counts{
		Migrating:     int(migrationCounts.Get(r, nil)[0]),
		Jobs:          r.OpenJobCount(),
		Owned:         map[string]int{},
		OwnedAttached: map[string]int{},
	}
	for _, g := range r.ownerGroups() {
		c.Sessions, c.Attached = c.Sessions+g.sessions, c.Attached+g.attached
		if g.owner.isNobody() {
			c.Asleep = g.sessions
			continue
		}
		c.Owned[g.owner.Worker] += g.sessions
		c.OwnedAttached[g.owner.Worker] += g.attached
		if !r.IsValid(g.owner) {
			c.Ownerless += g.sessions
		}
	}
	return c
}

// CountSessionsOf counts a worker's sessions, of all incarnations.
func (r *Reader) CountSessionsOf(worker string) (n int) {
	for _, counts := range sessionsOfOwner.Scan(r, table.Range{Prefix: table.NewKey().Text(worker)}) {
		n += int(counts[0])
	}
	return n
}

// OwnsAnySession reports whether a worker owns any session, under any incarnation.
func (r *Reader) OwnsAnySession(worker string) bool { return r.CountSessionsOf(worker) > 0 }

// ownsSession reports whether a session exists and belongs to o, which is an incarnation of this cell.
func (r *Reader) ownsSession(o Owner, id string) bool {
	want := o.key(table.NewKey()).Tail(id)
	key, _ := sessionsByOwner.First(r, table.Range{From: want})
	return slices.Equal(key, want)
}

// KeptFailures returns the number of failures that wait for an operator, in all sessions.
func (r *Reader) KeptFailures() (n int) {
	for _, g := range r.ownerGroups() {
		n += g.kept
	}
	return n
}

// UnreadableSessions counts the sessions that sleep or have lost their owner, and need a worker that can read them.
func (r *Reader) UnreadableSessions() int {
	return r.countUnreadable(func(o Owner) bool { return !r.IsValid(o) })
}

// OwnsOnlyUnreadable reports whether a worker has sessions, under any incarnation, and no active worker can read any of
// them. Its drain cannot continue then.
func (r *Reader) OwnsOnlyUnreadable(worker string) bool {
	n := r.countUnreadable(func(o Owner) bool { return o.Worker == worker })
	return n > 0 && n == r.CountSessionsOf(worker)
}

func (r *Reader) countUnreadable(match func(Owner) bool) (n int) {
	newest := r.NewestReadableVersion()
	for _, g := range r.ownerGroups() {
		if match(g.owner) {
			n += g.countNewerThan(newest)
		}
	}
	return n
}

// Page selects sessions in ascending order of id. To get the next page, set After to the last id of this page;
// sessions opened or closed in between do not disturb it.
type Page struct {
	Prefix string // only ids with this prefix
	After  string // only greater ids; empty: from the first
	Limit  int
}

// appendPage appends the ids on the page for which keep is true. The keys of the index are prefix and id.
func appendPage[V any](ids []string, p Page, r *Reader, x *table.Index[V], prefix table.Key, keep func(id string) bool) []string {
	from, n := table.Key(p.Prefix), 0
	if p.After >= p.Prefix {
		from = table.Key(p.After).Next()
	}
	for key := range x.Scan(r, table.Range{Prefix: prefix, From: from}) {
		id := string(key)
		if n >= p.Limit || !strings.HasPrefix(id, p.Prefix) {
			break
		}
		if keep(id) {
			ids, n = append(ids, id), n+1
		}
	}
	return ids
}

// Sessions returns a page of all sessions.
func (r *Reader) Sessions(p Page) []Summary {
	return r.mergePage(p, sessionsByOwner, func(Owner) bool { return true }, anyStateVersion)
}

// SessionsOf returns a page of the sessions of a worker, under any incarnation.
func (r *Reader) SessionsOf(worker string, p Page) []Summary {
	return r.mergePage(p, sessionsByOwner, func(o Owner) bool { return o.Worker == worker }, anyStateVersion)
}

// OwnerlessSessions returns a page of the awake sessions without a valid owner. Its cost grows with the number of owning
// incarnations and with the page size; it does not visit sessions that have a valid owner. It omits the sessions that no
// worker can read.
func (r *Reader) OwnerlessSessions(p Page) []Summary {
	return r.mergePage(p, sessionsByOwner, r.isLost, r.NewestReadableVersion())
}

// OwnerlessSessionsInUse is like OwnerlessSessions, but returns only sessions that have work for their owner, or had a
// client when they lost their owner.
func (r *Reader) OwnerlessSessionsInUse(p Page) []Summary {
	return r.mergePage(p, sessionsInUse, r.isLost, r.NewestReadableVersion())
}

// SessionsWithFailures returns a page of the sessions that have kept failures.
func (r *Reader) SessionsWithFailures(p Page) []Summary {
	return r.summaries(appendPage(nil, p, r, sessionsWithFailures, nil, anyID))
}

// mergePage returns a page of the sessions that an index has for all matching owners. Sessions with a state version
// above newest are omitted.
func (r *Reader) mergePage(p Page, x *table.Index[Session], match func(Owner) bool, newest uint32) []Summary {
	var ids []string
	for _, g := range r.ownerGroups() {
		if omitted := g.countNewerThan(newest); match(g.owner) && omitted < g.sessions {
			ids = appendPage(
				ids,
				p,
				r,
				x,
				g.owner.key(nil),
				func(id string) bool { return omitted == 0 || r.Header(id).StateVersion <= newest },
			)
		}
	}
	slices.Sort(ids)
	return r.summaries(ids[:min(len(ids), max(p.Limit, 0))])
}

func (r *Reader) summaries(ids []string) (list []Summary) {
	for _, id := range ids {
		list = append(list, r.summary(r.Header(id)))
	}
	return list
}

// ExpiredSessions returns up to limit sessions that are detached and past their TTL at log time, the longest expired
// first. They include the sessions whose TTL a jump has restarted, until an Expire has recorded that.
func (r *Reader) ExpiredSessions(limit int) []Summary {
	if r.AwaitsRecoveredClients() {
		return r.SessionsExpiredInOutage(limit)
	}
	return r.summaries(r.idsUntil(sessionsByExpiry, table.Range{}, r.TimeUS(), limit))
}

// SessionsExpiredInOutage is ExpiredSessions at the end of the last jump of log time.
func (r *Reader) SessionsExpiredInOutage(limit int) []Summary {
	return r.summaries(r.idsUntil(sessionsByExpiry, table.Range{}, r.LastJumpEndUS(), limit))
}

// DueSessions returns the ids of an owner's sessions whose Summary.DueUS lies between two log times, inclusive, the most
// urgent first.
func (r *Reader) DueSessions(o *wire.Owner, fromUS, untilUS uint64) []string {
	return r.idsUntil(sessionsByDue, table.Range{Prefix: OwnerOf(o).key(nil), From: table.NewKey().Uint(fromUS)}, untilUS, -1)
}

// idsUntil returns up to limit ids from an index whose keys are a time and an id. A negative limit is none.
func (r *Reader) idsUntil(x *table.Index[Session], keys table.Range, untilUS uint64, limit int) (ids []string) {
	for key := range x.Scan(r, keys) {
		us, id := key.CutUint()
		if us > untilUS || len(ids) == limit {
			break
		}
		ids = append(ids, string(id))
	}
	return ids
}
