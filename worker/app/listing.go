package app

import (
	"cmp"
	"encoding/json"
	"math"

	"github.com/baton-cluster/baton/internal/wire"
)

// listedTagsMax bounds the tags that are decoded. It exceeds wire.TagsMax, because a list may repeat tags.
const listedTagsMax = 32 * wire.TagsMax

var errTooManyTags = wire.Errorf(wire.Code_TOO_MANY, "a listing has at most %d tags", wire.TagsMax)

// applyListingAndExpulsions applies the fields listing and expel of a result in the order in which the handler has made
// them, because an expulsion removes its user's tag.
func (c changes) applyListingAndExpulsions(listing, expel []byte) error {
	if len(listing)+len(expel) == 0 {
		return nil
	}
	var users []string
	var l struct {
		Tags     json.RawMessage `json:"tags"`
		Order    float64         `json:"order"`
		Summary  json.RawMessage `json:"summary"`
		Expelled uint            `json:"expelled"` // how many of users were expelled before the listing was set
	}
	if err := cmp.Or(decodeBounded(expel, wire.ExpelMax, &users), decodeBounded(listing, math.MaxInt, &l)); err != nil {
		return err
	}
	before := min(l.Expelled, uint(len(users)))
	err := c.expel(users[:before])
	if err == nil && len(listing) > 0 {
		err = c.setListing(l.Tags, l.Order, l.Summary)
	}
	return cmp.Or(err, c.expel(users[before:]))
}

func (c changes) expel(users []string) error {
	for _, user := range users {
		if err := c.tx.Expel(user); err != nil {
			return err
		}
	}
	return nil
}

func (c changes) setListing(tagList []byte, order float64, summary []byte) error {
	var tags []string
	if err := decodeEffects(tagList, listedTagsMax, errTooManyTags, &tags); err != nil {
		return err
	}
	if order != math.Trunc(order) || math.Abs(order) > wire.OrderMax {
		return wire.ErrBadOrder
	}
	return c.tx.SetListing(tags, int64(order), summary)
}
