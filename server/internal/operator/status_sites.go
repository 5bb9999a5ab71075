package operator

import (
	"cmp"
	"slices"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/internal/history"
	"github.com/baton-cluster/baton/server/internal/usage"
	"github.com/baton-cluster/baton/store/state"
)

// describeSites returns the sites that have logins in this cell, or have sent requests to its nodes.
func describeSites(st *state.Reader, reports map[string]nodeReport) []admin.SiteStatus {
	var requests meter.Load
	for _, r := range reports {
		requests.Add(r.LoginRequests)
	}
	sites := usage.Sites(st)
	for method, load := range requests.Methods {
		site, operation, _ := method.CutSite()
		stats := admin.OperationStats{
			Operation: operation,
			Count:     load.Times.Count(),
			LatencyUS: history.QuantilesOf(load.Times),
			Refusals:  load.Errors,
		}
		sites = addSite(sites, admin.SiteStatus{Name: site, Requests: []admin.OperationStats{stats}})
	}
	for i := range sites {
		for _, t := range st.APITokens() {
			if t.GetRole() == wire.TokenRole_TOKEN_ROLE_BACKEND && t.Covers(api.SitePrefix(sites[i].Name)) {
				sites[i].Tokens = append(sites[i].Tokens, t.GetName())
			}
		}
	}
	return sites
}

// addSite adds figures of a site to a list that is sorted by name.
func addSite(sites []admin.SiteStatus, s admin.SiteStatus) []admin.SiteStatus {
	i, exists := slices.BinarySearchFunc(sites, s, func(a, b admin.SiteStatus) int { return cmp.Compare(a.Name, b.Name) })
	if !exists {
		return slices.Insert(sites, i, s)
	}
	sites[i].Logins.Add(s.Logins)
	sites[i].IsClosed = sites[i].IsClosed || s.IsClosed
	for _, r := range s.Requests {
		sites[i].Requests = addOperation(sites[i].Requests, r)
	}
	return sites
}

// addOperation is like addSite. Of two durations it keeps the longer.
func addOperation(list []admin.OperationStats, r admin.OperationStats) []admin.OperationStats {
	i, exists := slices.BinarySearchFunc(list, r, func(a, b admin.OperationStats) int { return cmp.Compare(a.Operation, b.Operation) })
	if !exists {
		return slices.Insert(list, i, r)
	}
	sum, took := &list[i], r.LatencyUS
	sum.Count += r.Count
	sum.LatencyUS = admin.Quantiles{
		P50: max(sum.LatencyUS.P50, took.P50),
		P99: max(sum.LatencyUS.P99, took.P99),
		Max: max(sum.LatencyUS.Max, took.Max),
	}
	if sum.Refusals == nil {
		sum.Refusals = map[string]uint64{}
	}
	for code, n := range r.Refusals {
		sum.Refusals[code] += n
	}
	return list
}
