package state

import (
	"bytes"
	"iter"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Anonymous logins end early when room runs short, the least recently used first (G7).

// useIntervalUS is the least time between two loads that note the use of one anonymous login.
const useIntervalUS = uint64(time.Minute / time.Microsecond)

var (
	anonymousByUse = &table.Index[Session]{ID: 202, Key: func(k table.Key, s *Session) table.Key {
		if !s.IsAnonymousLogin() {
			return nil
		}
		return s.groupKey(k).Uint(uint64(s.UsedUS)).Tail(s.ID)
	}}
	allAnonymous = &table.Sum[Session]{ID: 201, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
		if !s.IsAnonymousLogin() {
			return nil, table.Counts{}
		}
		return k, table.Counts{int64(s.Bytes())}
	}}
)

// evictionCount is the number of logins of one loginGroup that were evicted.
type evictionCount struct {
	site, token string
	count       uint64
}

var evictions = table.Declare(&table.Table[evictionCount]{
	ID: 204, Name: "evictions",
	Key: func(k table.Key, e *evictionCount) table.Key { return groupKey(k, e.site, e.token) },
	Code: func(e *evictionCount, c *table.Coder) {
		c.String(&e.site)
		c.String(&e.token)
		c.Uint(&e.count)
	},
})

// Evict ends an anonymous login to make room.
func (tx *Tx) Evict(s *Session) {
	tx.countEviction(s)
	tx.RemoveSession(s, false)
}

// YieldsRecords reports whether s is a login whose idempotency records of a share never move from its header to the table.
//
// In a flood, the records of strangers would fill their token's share, and so refuse the saves of users. So from half of the
// share on, a login that has never had a user keeps only its latest records, and leaves none when it ends. A late copy of a
// save can then bring back an earlier value, which lets nobody in.
func (r *Reader) YieldsRecords(s *Session, share uint64) bool {
	return s.IsLogin() && s.UserSinceUS == 0 && r.IsShareHalfFull(share)
}

func (tx *Tx) countEviction(s *Session) {
	e := evictions.Get(tx, s.groupKey(table.NewKey()))
	if e == nil {
		site, _, _ := api.CutLoginID(s.ID)
		e = &evictionCount{site: site, token: s.Token}
	}
	e.count++
	evictions.Put(tx, e)
}

// NoteLoginUse sets the time of a login's last use. That of an anonymous login decides its eviction, so it is the time on which
// the voters have agreed, and not that of the leader's clock.
func (tx *Tx) NoteLoginUse(s *Session) {
	s.UsedUS = tx.WallUS()
	if s.IsAnonymousLogin() {
		s.UsedUS = int64(tx.unixAt(tx.TimeUS()))
	}
}

// UseDueUS returns the log time from which a load must note the use of an anonymous login, if its room is half full.
func (r *Reader) UseDueUS(s *Session) uint64 { return r.logTimeAt(uint64(s.UsedUS) + useIntervalUS) }

// AnonymousRoom returns the bytes of all anonymous logins, and their limit, which is a quarter of the disk budget.
func (r *Reader) AnonymousRoom() (used, limit int64) {
	return allAnonymous.Get(r, nil)[0], int64(r.cluster.GetDiskBudget() / 4)
}

// LoginRoomUsed returns the part that is used of the tightest limit that evicts a token's anonymous logins: AnonymousRoom, or
// the token's quota of sessions or bytes. It is 0 if there are no anonymous logins, and may exceed 1.
func (r *Reader) LoginRoomUsed(token string) float64 {
	used, limit := r.AnonymousRoom()
	if used == 0 {
		return 0
	}
	part := float64(used) / float64(limit)
	a := r.Allowance(wire.CallerKey{Kind: wire.CallerToken, Name: token})
	if quota := a.Quota.GetSessions(); quota > 0 {
		part = max(part, float64(a.Sessions)/float64(quota))
	}
	if quota := a.Quota.GetBytes(); quota > 0 {
		part = max(part, float64(a.Bytes)/float64(quota))
	}
	return part
}

// AnonymousOfToken returns the anonymous logins that an API token has created, the least recently used first. The loop must
// not change any table.
func (r *Reader) AnonymousOfToken(token string) iter.Seq[*Session] {
	return r.leastUsed(slices.DeleteFunc(r.loginGroups(table.Range{}), func(g loginGroup) bool { return g.token != token }))
}

// AnonymousOfLargestSite is like AnonymousOfToken for the site whose anonymous logins have the most bytes.
func (r *Reader) AnonymousOfLargestSite() iter.Seq[*Session] {
	groups, sizes, largest := r.loginGroups(table.Range{}), map[string]uint64{}, ""
	for _, g := range groups {
		sizes[g.site] += g.anonymousBytes
		if sizes[g.site] > sizes[largest] {
			largest = g.site
		}
	}
	return r.leastUsed(slices.DeleteFunc(groups, func(g loginGroup) bool { return g.site != largest }))
}

// leastUsed merges the parts of anonymousByUse that belong to the groups.
func (r *Reader) leastUsed(groups []loginGroup) iter.Seq[*Session] {
	return func(yield func(*Session) bool) {
		var heads []table.Range // From is the next key of the group in Prefix
		advance := func(keys table.Range) {
			if key, found := anonymousByUse.First(r, keys); found {
				heads = append(heads, table.Range{Prefix: keys.Prefix, From: slices.Clone(key)})
			}
		}
		for _, g := range groups {
			if g.anonymous > 0 {
				advance(table.Range{Prefix: groupKey(table.NewKey(), g.site, g.token)})
			}
		}
		for len(heads) > 0 {
			slices.SortFunc(heads, func(a, b table.Range) int { return bytes.Compare(a.From, b.From) })
			first := heads[0]
			heads = heads[1:]
			if _, id := first.From.CutUint(); !yield(r.Header(string(id))) {
				return
			}
			advance(table.Range{Prefix: first.Prefix, From: first.From.Next()})
		}
	}
}
