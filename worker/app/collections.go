package app

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// An app does not cache the items of collections. It sends the edits that its handler has made along with its next
// read, or with its result, and the node applies the edits to the transaction. So a read sees the handler's own edits,
// and an SDK need not merge uncommitted edits into the items that it reads.

// editsMax bounds the edits of collections in one message from an app. Each edit changes items, or clears a collection.
const editsMax = 2 * wire.ItemChangesMax

// target is the part of an app's edit or read that names a collection, and optionally one item. Exactly one of List and
// Map holds the collection's name.
type target struct {
	List   string  `json:"list"`
	Map    string  `json:"map"`
	Number *uint64 `json:"number"` // the item's number, if the collection is a list
	Key    *string `json:"key"`    // the item's key, if the collection is a map
}

// id returns the id under which the session stores the collection: the app's name for it, after
// wire.AppCollectionPrefix.
func (t *target) id() handler.CollectionID {
	return handler.CollectionID{Name: wire.AppCollectionPrefix + t.List + t.Map, IsList: t.List != ""}
}

// itemKey returns the key under which the collection stores the target's item, or "" if the target names no item.
func (t *target) itemKey() string {
	switch {
	case t.Number != nil:
		return wire.ListKey(*t.Number)
	case t.Key != nil:
		return *t.Key
	}
	return ""
}

func (t *target) check() error {
	isList, isMap := t.List != "", t.Map != ""
	hasStrayNumber := t.Number != nil && !isList
	hasStrayKey := t.Key != nil && !isMap
	if isList == isMap || hasStrayNumber || hasStrayKey {
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"an edit or a read names a list, whose items have numbers, or a map, whose items have keys",
		)
	}
	return nil
}

// edit is one change of a collection.
type edit struct {
	target
	Op    string          `json:"op"`
	Value json.RawMessage `json:"value"`
	Bytes *[]byte         `json:"bytes"` // a binary value, which replaces the JSON in Value
}

// applyEdits decodes a JSON list of edits of collections, and applies them to the transaction in order. It fails with
// BAD_REQUEST if an edit is invalid, and otherwise with the transaction's error.
func applyEdits(tx *handler.Tx, list []byte) error {
	var edits []edit
	if err := decodeBounded(list, editsMax, &edits); err != nil {
		return err
	}
	for i := range edits {
		if err := edits[i].apply(tx); err != nil {
			return err
		}
	}
	return nil
}

func (e *edit) apply(tx *handler.Tx) (err error) {
	id, value := e.id(), []byte(orNull(e.Value))
	if e.Bytes != nil {
		value = *e.Bytes
	}
	switch err = e.check(); {
	case err != nil:
	case e.Op == "append" && id.IsList:
		_, err = tx.Append(id.Name, value)
	case e.Op == "set":
		err = tx.SetItem(id, e.itemKey(), value)
	case e.Op == "delete" && !id.IsList:
		_, err = tx.DeleteItem(id.Name, e.itemKey())
	case e.Op == "trim" && e.Number != nil:
		_, err = tx.Trim(id.Name, *e.Number)
	case e.Op == "clear":
		err = tx.Clear(id.Name)
	default:
		err = wire.Errorf(
			wire.Code_BAD_REQUEST,
			"%q is no edit of the collection %q",
			wire.Clip(e.Op, labelBytesMax),
			wire.Clip(id.Name, labelBytesMax),
		)
	}
	return err
}

const selectionFieldsMax = 32

// selection is the field "select" of an app's message "read". It says which items of a collection the app wants, or
// that the app wants the session's state.
type selection struct {
	target
	State bool `json:"state"` // read the session's keys instead of a collection
	Bytes bool `json:"bytes"` // return the values as bytes, because they are not JSON
	// Output, if set, selects the list of the values that a task has emitted, instead of the collection in List or Map.
	Output *struct{ Name, Key string } `json:"output"`
	// Steps, if set, selects the journal of a task in the same way.
	Steps   *struct{ Name, Key string } `json:"steps"`
	Limit   uint32                      `json:"limit"`
	Reverse bool                        `json:"reverse"`
	Prefix  string                      `json:"prefix"`
	// After and Before are the exclusive bounds of the selected items. For a list, both are numbers of items. For a
	// map, After is a key, and Before is not used.
	After  json.RawMessage `json:"after"`
	Before *uint64         `json:"before"`
}

func (s *selection) id() handler.CollectionID {
	if s.Output != nil {
		return handler.CollectionID{Name: wire.OutputList(s.Output.Name, s.Output.Key), IsList: true}
	}
	if s.Steps != nil {
		return handler.CollectionID{Name: wire.Journal(s.Steps.Name, s.Steps.Key)}
	}
	return s.target.id()
}

func (s *selection) read() (r *wire.Read, err error) {
	if s.State {
		return &wire.Read{Prefix: wire.AppPrefix, Limit: keysMax}, nil
	}
	id := s.id()
	r = &wire.Read{Collection: id.Name, List: id.IsList, Key: s.itemKey(), Limit: s.Limit, Reverse: s.Reverse}
	if !id.IsList {
		r.Prefix = s.Prefix
		return r, cmp.Or(s.check(), decodeBounded(s.After, 1, &r.After))
	}
	var after uint64
	err = cmp.Or(s.check(), decodeBounded(s.After, 1, &after))
	r.After = wire.ListKey(after)
	if s.Before != nil {
		r.Before = wire.ListKey(*s.Before)
	}
	return r, err
}

// page is the response to a message "read".
type page struct {
	Type  string                     `json:"type"`
	ID    uint64                     `json:"id"`
	Items []item                     `json:"items,omitempty"`
	More  bool                       `json:"more,omitempty"`
	Count uint64                     `json:"count,omitempty"`
	Last  uint64                     `json:"last,omitempty"`
	State map[string]json.RawMessage `json:"state,omitzero"`
}

type item struct {
	Number uint64          `json:"number,omitempty"`
	Key    string          `json:"key,omitempty"`
	Value  json.RawMessage `json:"value,omitempty"`
	Bytes  []byte          `json:"bytes,omitzero"`
}

// page converts what the session has returned for the selection into the response to the app. It fails with BAD_PAYLOAD
// if the app expects JSON and a value is not JSON.
func (s *selection) page(from *wire.Page) (*page, error) {
	p := &page{Type: "page", More: from.GetMore()}
	if s.State {
		p.State = map[string]json.RawMessage{}
	}
	for _, l := range from.GetCollections() {
		if l.GetName() == s.id().Name {
			p.Count, p.Last = l.GetCount(), l.GetLast()
		}
	}
	for _, c := range from.GetItems() {
		it := item{Key: c.GetKey(), Value: c.GetValue()}
		if s.List != "" {
			it.Key, it.Number = "", wire.ListNumber(c.GetKey())
		}
		switch {
		case s.Bytes:
			it.Value, it.Bytes = nil, append([]byte{}, it.Value...)
		case !wire.IsJSON(it.Value):
			return nil, wire.Errorf(
				wire.Code_BAD_PAYLOAD,
				"a value of %q does not hold JSON: declare the collection as it was written",
				cmp.Or(s.List, s.Map, "the state"),
			)
		}
		if s.State {
			p.State[strings.TrimPrefix(it.Key, wire.AppPrefix)] = it.Value
		} else {
			p.Items = append(p.Items, it)
		}
	}
	return p, nil
}

// serveRead reads the keys or items that an app's message "read" selects, and returns the encoded response. After an
// error the caller must fail the handler or task that has sent the message.
func serveRead(from handler.Reader, m *message) ([]byte, error) {
	var s selection
	if err := decodeBounded(m.Select, selectionFieldsMax, &s); err != nil {
		return nil, err
	}
	if s.Output != nil {
		s.List = "output"
	}
	if s.Steps != nil {
		s.Map = "steps"
	}
	r, err := s.read()
	if err != nil {
		return nil, err
	}
	found, err := from.Read(r)
	if err != nil {
		return nil, err
	}
	p, err := s.page(found)
	if err != nil {
		return nil, err
	}
	p.ID = m.ID
	return encode(p)
}

// lastNumbers returns the number of the last item of each list that apps have created in the session, by the list's
// name. With these numbers an app can tell the number of an appended item without a request to the node.
func lastNumbers(v *handler.View) (lists map[string]uint64) {
	for _, l := range v.Collections() {
		if name, ok := strings.CutPrefix(l.GetName(), wire.AppCollectionPrefix); ok && l.GetList() {
			if lists == nil {
				lists = map[string]uint64{}
			}
			lists[name] = l.GetLast()
		}
	}
	return lists
}
