package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// LoginCounts counts the logins of a site or of an API token.
type LoginCounts struct {
	Users     uint64 `json:"users"`     // logins that have a user
	Anonymous uint64 `json:"anonymous"` // logins that have none
	// Evicted is the total of the anonymous logins that were ended early to make room.
	Evicted uint64 `json:"evicted"`
}

// Add adds the counts of another cell.
func (c *LoginCounts) Add(other LoginCounts) {
	c.Users += other.Users
	c.Anonymous += other.Anonymous
	c.Evicted += other.Evicted
}

// SiteStatus describes the logins of a web site, and its requests of about the last minute.
type SiteStatus struct {
	// Name is "(unknown)" for refused requests that name no existing site, and "(other)" for requests beyond a node's limit of names.
	Name     string           `json:"name"`
	Logins   LoginCounts      `json:"logins"`
	Requests []OperationStats `json:"requests,omitempty"` // sorted by operation
	// Tokens names the elements of Status.Tokens with which a back end can reach the site.
	Tokens []string `json:"tokens,omitempty"`
	// IsClosed is set while the site's former store is in charge: after a live import, and after the way back.
	IsClosed bool `json:"is_closed,omitempty"`
}

// OperationStats describes a site's requests for one operation on logins.
type OperationStats struct {
	Operation string `json:"operation"` // such as load or save
	Count     uint64 `json:"count"`
	// LatencyUS is the time from a request's arrival at a node until its response, including the wait for a commit.
	LatencyUS Quantiles `json:"latency_us"`
	// Refusals counts the requests that have failed, by error code. The outcome "refused" counts as condition_failed.
	Refusals map[string]uint64 `json:"refusals,omitempty"`
}

// refusalRemedies says what to do about the refusals that do not pass by themselves.
var refusalRemedies = map[string]string{
	wire.Code_TOKEN_UNKNOWN.Label():     "its token is wrong, revoked or expired, so give it one from baton token create",
	wire.Code_NOT_AUTHORISED.Label():    "it sends no token, so set its BATON_TOKEN",
	wire.Code_PERMISSION_DENIED.Label(): "its token does not cover it, so compare the prefix and permission in baton token list",
	wire.Code_QUOTA_EXCEEDED.Label():    "the quota of its token is full, so give it a token with a larger one",
	wire.Code_BUDGET_EXCEEDED.Label():   "the disk budget or a disk is full",
}

func (s SiteStatus) advice() (out []string) {
	refusals := map[string]uint64{}
	for _, r := range s.Requests {
		for code, n := range r.Refusals {
			refusals[code] += n
		}
	}
	for _, code := range slices.Sorted(maps.Keys(refusals)) {
		if remedy := refusalRemedies[code]; remedy != "" {
			out = append(
				out,
				fmt.Sprintf("site %s had %s refused in the last minute (%s): %s", s.Name, plural(refusals[code], "request"), code, remedy),
			)
		}
	}
	if s.IsClosed {
		out = append(out, "site "+s.Name+" is closed while its former store is in charge: "+
			"it serves after an import without the option live, or after baton logins reset")
	}
	if s.Logins.Evicted > 0 && s.Logins.Anonymous > 0 && s.Logins.Users == 0 {
		out = append(out, "site "+s.Name+" loses anonymous logins to make room, and has no login with a user: "+
			"check the function with which its store finds the user")
	}
	return out
}

// LoginsPage is the most logins in a response of MethodLogins.
const LoginsPage = 1000

// LoginFilter is the request of MethodLogins.
type LoginFilter struct {
	Site  string `json:"site"`
	User  string `json:"user"`
	After string `json:"after,omitempty"` // the last ID of the previous page
}

// LoginInfo describes a user's login. It has no times while the login moves to another cell.
type LoginInfo struct {
	ID        string    `json:"id"` // as in the lists of the site's store
	UserSince time.Time `json:"user_since,omitzero"`
	Used      time.Time `json:"used,omitzero"` // when it was last saved or prolonged
}

// SiteRef names a site.
type SiteRef struct {
	Site string `json:"site"`
}

// SiteCounts is the response of MethodCountLogins.
type SiteCounts struct {
	LoginCounts
	// HasServed is set if the site has saved or ended a login since its last reset.
	HasServed bool `json:"has_served"`
	// IsClosed is set while the site's former store is in charge.
	IsClosed bool `json:"is_closed,omitempty"`
}

// LoginSelection selects logins of a site. Exactly one of User, Anonymous and All must be set.
type LoginSelection struct {
	Site      string `json:"site"`
	User      string `json:"user,omitempty"`
	Anonymous bool   `json:"anonymous,omitempty"`
	All       bool   `json:"all,omitempty"`
}

// EndLoginsRequest is the request of MethodEndLogins.
type EndLoginsRequest struct {
	LoginSelection
	After string `json:"after,omitempty"` // the Next of the previous response
}

// EndedLogins is the response of MethodEndLogins.
type EndedLogins struct {
	Count int `json:"count"`
	// Next is set if the node has stopped after a few seconds. Repeat the request with it as After.
	Next string `json:"next,omitempty"`
}

// Logins lists a user's logins at a site, sorted by id. It fails with RETRY unless each cell has answered.
func (a *Client) Logins(ctx context.Context, site, user string) (all []LoginInfo, _ error) {
	for f := (LoginFilter{Site: site, User: user}); ; f.After = all[len(all)-1].ID {
		page, err := call(ctx, a, MethodLogins, f)
		all = append(all, page...)
		if err != nil || len(page) < LoginsPage {
			return all, err
		}
	}
}

// Site returns the counts and the state of a site. It fails with RETRY unless each cell has answered.
func (a *Client) Site(ctx context.Context, name string) (SiteCounts, error) {
	return call(ctx, a, MethodCountLogins, SiteRef{name})
}

// CountLogins returns the number of the selected logins. It fails with RETRY unless each cell has answered.
// It fails with CONDITION_FAILED if the site has neither logins nor has served, as when its name is mistyped.
func (a *Client) CountLogins(ctx context.Context, s LoginSelection) (uint64, error) {
	counts, err := a.Site(ctx, s.Site)
	switch {
	case err != nil:
		return 0, err
	case counts == SiteCounts{}:
		return 0, wire.Errorf(wire.Code_CONDITION_FAILED, "no site %q has stored a login: look its name up in `baton status`", s.Site)
	case s.User != "":
		list, err := a.Logins(ctx, s.Site, s.User)
		return uint64(len(list)), err
	case s.Anonymous:
		return counts.Anonymous, nil
	}
	return counts.Anonymous + counts.Users, nil
}

// EndLogins ends the selected logins. Once it has succeeded without a Next, no cookie of a login that was selected before
// the first request is valid. If a cell does not answer, it fails with RETRY, but ends a User's logins in the other cells.
func (a *Client) EndLogins(ctx context.Context, req EndLoginsRequest) (EndedLogins, error) {
	return call(ctx, a, MethodEndLogins, req)
}

// ResetSite lets a site import logins again. It fails with CONDITION_FAILED while the site has logins. That import undoes
// each logout that the former store lacks, so check [SiteCounts].HasServed first.
func (a *Client) ResetSite(ctx context.Context, site string) error {
	_, err := call(ctx, a, MethodResetSite, SiteRef{site})
	return err
}
