// Package usage reads from a cell's state what its web sites and API tokens use. The admin API and the metrics share it,
// so that they agree.
package usage

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// sitesMax bounds the sites in a status and in the metrics, because one token may create any number of sites.
const sitesMax = 100

// Sites returns the names and counts of the sites with the most logins, sorted by name.
func Sites(st *state.Reader) (list []admin.SiteStatus) {
	sites := slices.SortedStableFunc(st.Sites(), func(a, b state.SiteLogins) int {
		return cmp.Compare(b.Users+b.Anonymous, a.Users+a.Anonymous)
	})
	for _, s := range sites[:min(len(sites), sitesMax)] {
		list = append(list, admin.SiteStatus{Name: s.Name, Logins: countsOf(s), IsClosed: s.IsClosed})
	}
	slices.SortFunc(list, func(a, b admin.SiteStatus) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

func countsOf(s state.SiteLogins) admin.LoginCounts {
	return admin.LoginCounts{Users: s.Users, Anonymous: s.Anonymous, Evicted: s.Evicted}
}

// OfSite counts the logins of one site.
func OfSite(st *state.Reader, name string) admin.LoginCounts {
	for s := range st.Sites() {
		if s.Name == name {
			return countsOf(s)
		}
	}
	return admin.LoginCounts{}
}

// CountLogins counts the logins of all sites. Like state.Counts, it leaves out those that are moving to another cell.
func CountLogins(st *state.Reader) (n int) {
	for s := range st.Sites() {
		n += int(s.Users + s.Anonymous)
	}
	return n
}

// OfToken returns what counts for an API token.
func OfToken(st *state.Reader, t *wire.APIToken) (u admin.TokenUsage) {
	u.Logins.Users, u.Logins.Anonymous, u.Logins.Evicted = st.TokenLogins(t.GetName())
	used := st.UsageOf(t.Key())
	u.Sessions = admin.QuotaUsage{Used: uint64(used.Sessions), Anonymous: u.Logins.Anonymous}
	u.Bytes = admin.QuotaUsage{Used: uint64(used.Bytes), Anonymous: st.AnonymousBytesOfToken(t.GetName())}
	return u
}
