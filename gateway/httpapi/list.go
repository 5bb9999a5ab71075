package httpapi

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/admission"
	"github.com/baton-cluster/baton/worker/listing"
)

// serveList lists sessions: for a back end those under its prefix, and for a user those that were opened with the user's
// identity, or that have the user's tag.
func (x *exchange) serveList() error {
	o, err := x.parseListOptions()
	if err != nil {
		return err
	}
	if x.who.token == nil {
		err = restrictToUser(&o, x.who.grant.GetIdentity())
	} else {
		err = x.restrictToToken(&o, x.who.token)
	}
	if err != nil {
		return err
	}
	if err := x.caller.Await(x.ctx, admission.WorkAttach); err != nil {
		return err
	}
	page, err := x.api.cfg.List(x.ctx, o, x.who.grant)
	if err != nil {
		return err
	}
	for _, s := range page.Sessions {
		x.caller.Charge(wire.SessionIDBytesMax + len(s.Summary))
	}
	if o.Tag == "" {
		x.writeJSON(http.StatusOK, onlyIDs(page))
	} else {
		x.writeJSON(http.StatusOK, page)
	}
	return nil
}

func (x *exchange) parseListOptions() (o listing.Options, err error) {
	o = listing.Options{
		Identity: x.params.Get("identity"),
		Tag:      x.params.Get("tag"),
		OpenedBy: x.params.Get("opened_by"),
		Prefix:   x.params.Get("prefix"),
		After:    x.params.Get("after"),
	}
	for _, name := range []string{"tag", "opened_by"} {
		if x.params.Has(name) && x.params.Get(name) == "" {
			return o, wire.Errorf(wire.Code_BAD_REQUEST, "the parameter %s is empty: give it a value, or leave it out", name)
		}
	}
	if x.params.Has("limit") {
		if o.Limit, err = strconv.Atoi(x.params.Get("limit")); err != nil || o.Limit < 1 {
			return o, wire.Errorf(wire.Code_BAD_REQUEST, "the parameter limit is a positive whole number")
		}
	}
	return o, nil
}

// restrictToUser narrows a list to what a user may see, and fails if it names another user.
func restrictToUser(o *listing.Options, user string) error {
	switch {
	case cmp.Or(o.Identity, user) != user:
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "only a back end lists the sessions of another identity")
	case o.Tag == "":
		o.Identity = user
	case o.Tag != wire.UserTag(user):
		return wire.Errorf(wire.Code_PERMISSION_DENIED, "only a back end lists other tags than the user's own, %q", wire.UserTag(user))
	}
	return nil
}

// restrictToToken narrows a list to the prefix of a back end's token, and fails if it lies outside that prefix.
func (x *exchange) restrictToToken(o *listing.Options, token *wire.APIToken) error {
	switch {
	case o.Identity == "" && x.params.Has("identity"):
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"the parameter identity is empty: name a user, or leave it out to list the sessions of all",
		)
	case strings.HasPrefix(token.GetPrefix(), o.Prefix):
		o.Prefix = token.GetPrefix()
	case !token.Covers(o.Prefix):
		return errNotCovered(token)
	}
	return nil
}

// idPage is the response to a list without a tag.
type idPage struct {
	Sessions []openedBody `json:"sessions"`
	Next     string       `json:"next,omitempty"`
}

func onlyIDs(page listing.Page) idPage {
	out := idPage{Sessions: make([]openedBody, len(page.Sessions)), Next: page.Next}
	for i, s := range page.Sessions {
		out.Sessions[i].ID = s.ID
	}
	return out
}
