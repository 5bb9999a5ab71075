package operator

import (
	"cmp"
	"context"
	"strconv"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func collectionInfo(l *wire.Collection) admin.CollectionInfo {
	info := admin.CollectionInfo{Name: l.GetName(), Kind: admin.KindMap, Items: l.GetCount(), Last: l.GetLast(), Bytes: l.GetBytes()}
	if l.GetList() {
		info.Kind = admin.KindList
	}
	return info
}

// readItems is like readSession for a page of a collection. It reads a view, so it delays no entry.
func (o *Operator) readItems(ctx context.Context, req admin.ItemsRequest) (out admin.ItemPage, err error) {
	if !wire.IsCollectionName(req.Collection) {
		return out, wire.Errorf(wire.Code_BAD_REQUEST, "invalid name of a collection: `baton session show` lists them")
	}
	note := &wire.NoteAct{Session: req.ID, Act: "read", Detail: "items of " + req.Collection, By: req.By}
	if _, err = CommitAuditRecord(ctx, o.cfg.Group, note); err == nil {
		err = o.cfg.CatchUp(ctx)
	}
	if err != nil {
		return out, err
	}
	var view state.View
	var gone wire.Code
	o.cfg.State.View(func(st *state.Reader) { view, gone = st.View(), st.Location(req.ID).GetGone() })
	defer view.Close()
	s := view.Session(req.ID)
	if s == nil {
		return out, wire.Errorf(gone, "there is no session %q", req.ID)
	}
	return readItemPage(s, req)
}

func readItemPage(s *state.SessionView, req admin.ItemsRequest) (admin.ItemPage, error) {
	l := cmp.Or(s.Collection(req.Collection), s.Collection(wire.AppCollectionPrefix+req.Collection))
	if l == nil {
		return admin.ItemPage{}, wire.Errorf(
			wire.Code_KEY_NOT_FOUND,
			"session %q has no collection %q: `baton session show` lists them",
			req.ID,
			req.Collection,
		)
	}
	r, err := selectionOf(req, l.GetList())
	if err != nil {
		return admin.ItemPage{}, err
	}
	page := state.ReadPage(l, s.Items(l.GetName()), r)
	out := admin.ItemPage{Collection: collectionInfo(l), Items: []admin.KeyValue{}, More: page.GetMore()}
	for _, item := range page.GetItems() {
		key := item.GetKey()
		if l.GetList() {
			key = strconv.FormatUint(wire.ListNumber(key), 10)
		}
		out.Items = append(out.Items, admin.KeyValue{Key: key, Bytes: len(item.GetValue()), Value: item.GetValue()})
	}
	return out, nil
}

func selectionOf(req admin.ItemsRequest, isList bool) (*wire.Read, error) {
	r := &wire.Read{
		Prefix:  req.Prefix,
		After:   req.After,
		Before:  req.Before,
		Reverse: req.Reverse,
		Limit:   uint32(cmp.Or(req.Limit, wire.PageItemsMax)),
	}
	switch {
	case req.Limit < 0 || req.Limit > wire.PageItemsMax:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a page has 1 to %d items: request more page by page", wire.PageItemsMax)
	case isList && req.Prefix != "", !isList && req.Reverse:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "only a map is read by a prefix, and only a list in reverse")
	}
	for _, bound := range []*string{&r.After, &r.Before} {
		if !isList || *bound == "" {
			continue
		}
		n, err := strconv.ParseUint(*bound, 10, 64)
		if err != nil {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the items of a list have numbers, not %q", *bound)
		}
		*bound = wire.ListKey(n)
	}
	return r, nil
}
