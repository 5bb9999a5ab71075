package state

import (
	"iter"
	"maps"
	"slices"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Site is what a cell records about a site beyond its logins.
type Site struct {
	Name string
	// HasServed is set once a request may have changed or ended a login. An import could undo that, so it is refused.
	HasServed bool
	// ImportRunUS is the number of the latest import that has stored a login, or has marked the site.
	ImportRunUS uint64
	// IsClosed is set while the site's former store is in charge. The logins here may have ended there, so none is served.
	IsClosed bool
}

// Sites has a row for each site that has served, or has imported a login.
var Sites = table.Declare(&table.Table[Site]{
	ID: 203, Name: "sites",
	Key: func(k table.Key, s *Site) table.Key { return k.Tail(s.Name) },
	Code: func(s *Site, c *table.Coder) {
		c.String(&s.Name)
		c.Bool(&s.HasServed)
		c.Uint(&s.ImportRunUS)
		c.Bool(&s.IsClosed)
	},
	Charge: func(s *Site) int { return len(s.Name) + wire.EntryOverheadBytes },
})

// Site returns a copy of a site's row, or the row that a new site would get.
func (r *Reader) Site(name string) *Site {
	if s := Sites.Get(r, table.Key(name)); s != nil {
		return s
	}
	return &Site{Name: name}
}

// PutSite stores a site's row.
func (tx *Tx) PutSite(site *Site) {
	tx.servedSite = ""
	Sites.Put(tx, site)
}

// NoteSiteServed sets Site.HasServed. The saves of an entry mostly have the same site, whose row it then reads only once.
func (tx *Tx) NoteSiteServed(name string) {
	if name == tx.servedSite {
		return
	}
	site := tx.Site(name)
	if !site.HasServed {
		site.HasServed = true
		tx.PutSite(site)
	}
	if !site.IsClosed {
		tx.servedSite = name
	}
}

// IsSiteClosed returns Site.IsClosed for the site of a login.
func (r *Reader) IsSiteClosed(id string) bool {
	name, _, _ := api.CutLoginID(id)
	return r.IsFinal(7) && r.Site(name).IsClosed
}

// IsSiteClosed is that of Reader, but shares its read of the site's row with NoteSiteServed.
func (tx *Tx) IsSiteClosed(id string) bool {
	name, _, _ := api.CutLoginID(id)
	if name == tx.servedSite || !tx.IsFinal(7) {
		return false
	}
	site := tx.Site(name)
	if site.HasServed && !site.IsClosed {
		tx.servedSite = name
	}
	return site.IsClosed
}

// UsersOfSite counts this cell's logins of a site that have a user.
func (r *Reader) UsersOfSite(site string) (n uint64) {
	for _, g := range r.loginGroups(table.Range{Prefix: table.NewKey().Text(site)}) {
		n += g.users
	}
	return n
}

// loginGroup counts the logins that one API token has created at one site.
type loginGroup struct {
	site, token                      string
	users, anonymous, anonymousBytes uint64
}

func groupKey(k table.Key, site, token string) table.Key { return k.Text(site).Text(token) }

func (s *Session) groupKey(k table.Key) table.Key {
	site, _, _ := api.CutLoginID(s.ID)
	return groupKey(k, site, s.Token)
}

var loginsOfGroup = &table.Sum[Session]{ID: 200, Term: func(k table.Key, s *Session) (table.Key, table.Counts) {
	switch {
	case !s.IsLogin():
		return nil, table.Counts{}
	case s.IsAnonymousLogin():
		return s.groupKey(k), table.Counts{0, 1, int64(s.Bytes())}
	}
	return s.groupKey(k), table.Counts{1}
}}

// loginGroups returns the groups that have logins, ordered by site.
func (r *Reader) loginGroups(keys table.Range) (groups []loginGroup) {
	for key, n := range loginsOfGroup.Scan(r, keys) {
		g := loginGroup{users: uint64(n[0]), anonymous: uint64(n[1]), anonymousBytes: uint64(n[2])}
		g.site, key = slices.Concat(keys.Prefix, key).CutText()
		g.token, _ = key.CutText()
		groups = append(groups, g)
	}
	return groups
}

// HasLogins reports whether this cell has logins of a site, including those that it has exported in an unfinished handoff.
func (r *Reader) HasLogins(site string) bool {
	exported := r.Cells().exportedIDs(Page{Prefix: api.SitePrefix(site), Limit: 1})
	return len(exported)+len(r.loginGroups(table.Range{Prefix: table.NewKey().Text(site)})) > 0
}

// SiteLogins counts the logins of a site in one cell.
type SiteLogins struct {
	Name                             string
	Users, Anonymous, AnonymousBytes uint64
	// Evicted is the number of anonymous logins that have ever ended early to make room.
	Evicted  uint64
	Served   bool // as Site.HasServed
	IsClosed bool
}

// Sites returns the counts of each site that this cell knows, in the order of their names.
func (r *Reader) Sites() iter.Seq[SiteLogins] {
	sites := map[string]*SiteLogins{}
	named := func(name string) *SiteLogins {
		if sites[name] == nil {
			sites[name] = &SiteLogins{Name: name}
		}
		return sites[name]
	}
	for row := range Sites.All(r) {
		named(row.Name).Served = row.HasServed
		named(row.Name).IsClosed = row.IsClosed
	}
	for _, g := range r.loginGroups(table.Range{}) {
		s := named(g.site)
		s.Users += g.users
		s.Anonymous += g.anonymous
		s.AnonymousBytes += g.anonymousBytes
	}
	for e := range evictions.All(r) {
		named(e.site).Evicted += e.count
	}
	var sorted []SiteLogins
	for _, name := range slices.Sorted(maps.Keys(sites)) {
		sorted = append(sorted, *sites[name])
	}
	return slices.Values(sorted)
}

// TokenLogins counts the logins that an API token has created in this cell, as SiteLogins does for a site.
func (r *Reader) TokenLogins(token string) (users, anonymous, evicted uint64) {
	for _, g := range r.loginGroups(table.Range{}) {
		if g.token == token {
			users += g.users
			anonymous += g.anonymous
		}
	}
	for e := range evictions.All(r) {
		if e.token == token {
			evicted += e.count
		}
	}
	return users, anonymous, evicted
}

// AnonymousBytesOfToken returns the size of the anonymous logins that an API token has created in this cell.
func (r *Reader) AnonymousBytesOfToken(token string) (bytes uint64) {
	for _, g := range r.loginGroups(table.Range{}) {
		if g.token == token {
			bytes += g.anonymousBytes
		}
	}
	return bytes
}
