package operator

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/internal/usage"
	"github.com/baton-cluster/baton/store/state"
)

// Logins ends logins in all cells. Package server/internal/logins documents its methods.
type Logins interface {
	EndAll(ctx context.Context, from loginop.Sender, user, except string) (int, error)
	EndOfSite(ctx context.Context, site string, anonymousOnly bool, after string) (count int, next string, _ error)
}

// addLoginRoutes binds the methods for the logins of web sites.
func (o *Operator) addLoginRoutes() {
	all := allCells{o}
	addClusterRoute(o, admin.MethodLogins, whenServing(o, o.listLogins), all.listLogins)
	addClusterRoute(o, admin.MethodCountLogins, whenServing(o, o.countLogins), all.countLogins)
	addRoute(o, admin.MethodEndLogins, whenServing(o, o.endLogins))
	addClusterRoute(o, admin.MethodResetSite, whenServing(o, o.resetSite), all.resetSite)
}

func (o *Operator) listLogins(ctx context.Context, f admin.LoginFilter) ([]admin.LoginInfo, error) {
	if f.User == "" {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "name the user whose logins you want")
	}
	if err := cmp.Or(api.CheckSite(f.Site), wire.CheckLoginUser(f.User)); err != nil {
		return nil, err
	}
	if err := o.cfg.CatchUp(ctx); err != nil {
		return nil, err
	}
	list, prefix := []admin.LoginInfo{}, api.SitePrefix(f.Site)
	o.cfg.State.View(func(st *state.Reader) {
		for _, id := range st.ListLogins(f.User, state.Page{Prefix: prefix, After: prefix + f.After, Limit: admin.LoginsPage}) {
			info := admin.LoginInfo{ID: id[len(prefix):]}
			if s := st.Header(id); s != nil {
				info.UserSince = time.UnixMicro(s.UserSinceUS).UTC()
				info.Used = time.UnixMicro(s.UsedUS).UTC()
			}
			list = append(list, info)
		}
	})
	return list, nil
}

func (a allCells) listLogins(ctx context.Context, f admin.LoginFilter) ([]admin.LoginInfo, error) {
	// A login that is moving may be in two lists. The entry with its times is first.
	list, err := mergeLists(ctx, a.o, admin.MethodLogins, f, 0, func(a, b admin.LoginInfo) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), b.Used.Compare(a.Used))
	})
	list = slices.CompactFunc(list, func(a, b admin.LoginInfo) bool { return a.ID == b.ID })
	return list[:min(len(list), admin.LoginsPage)], err
}

func (o *Operator) countLogins(ctx context.Context, ref admin.SiteRef) (counts admin.SiteCounts, _ error) {
	if err := api.CheckSite(ref.Site); err != nil {
		return counts, err
	}
	if err := o.cfg.CatchUp(ctx); err != nil {
		return counts, err
	}
	o.cfg.State.View(func(st *state.Reader) {
		counts.LoginCounts = usage.OfSite(st, ref.Site)
		site := st.Site(ref.Site)
		counts.HasServed, counts.IsClosed = site.HasServed, site.IsClosed
	})
	return counts, nil
}

func (a allCells) countLogins(ctx context.Context, ref admin.SiteRef) (sum admin.SiteCounts, failure error) {
	for _, r := range callAllCells(ctx, a.o, admin.MethodCountLogins, ref) {
		sum.Add(r.resp.LoginCounts)
		sum.HasServed = sum.HasServed || r.resp.HasServed
		sum.IsClosed = sum.IsClosed || r.resp.IsClosed
		failure = cmp.Or(failure, r.err)
	}
	return sum, failure
}

// endLogins covers all cells.
func (o *Operator) endLogins(ctx context.Context, req admin.EndLoginsRequest) (out admin.EndedLogins, err error) {
	if err := cmp.Or(api.CheckSite(req.Site), wire.CheckLoginUser(req.User)); err != nil {
		return out, err
	}
	switch req.LoginSelection {
	case admin.LoginSelection{Site: req.Site, Anonymous: true}, admin.LoginSelection{Site: req.Site, All: true}:
		out.Count, out.Next, err = o.cfg.Logins.EndOfSite(ctx, req.Site, req.Anonymous, req.After)
	default:
		if req.User == "" || req.Anonymous || req.All {
			return out, wire.Errorf(wire.Code_BAD_REQUEST, "select the logins of a user, the anonymous logins, or all logins")
		}
		out.Count, err = o.cfg.Logins.EndAll(ctx, loginop.Sender{Site: req.Site}, req.User, "")
	}
	return out, err
}

func (o *Operator) resetSite(ctx context.Context, ref admin.SiteRef) (struct{}, error) {
	if err := api.CheckSite(ref.Site); err != nil {
		return struct{}{}, err
	}
	reset := &wire.Command{Kind: &wire.Command_ResetSite{ResetSite: &wire.ResetSite{Site: ref.Site}}}
	return struct{}{}, o.proposeOne(ctx, reset, "the site still has logins: stop its web servers and imports, and repeat the reset")
}

func (a allCells) resetSite(ctx context.Context, ref admin.SiteRef) (_ struct{}, failure error) {
	for _, r := range callAllCells(ctx, a.o, admin.MethodResetSite, ref) {
		failure = cmp.Or(failure, r.err)
	}
	return struct{}{}, failure
}
