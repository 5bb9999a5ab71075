package app

import (
	"cmp"
	"encoding/json"
	"strings"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker/handler"
)

// An app keeps no items. It sends the edits that its handler has made with its next read, or with its result, and the node
// applies them to the transaction. So a read sees the handler's own edits, and an SDK needs no overlay.

// editsMax bounds the edits in one message. Each of them changes an item, or clears a collection.
const editsMax = 2 * wire.ItemChangesMax

// target names a collection of an app, and perhaps one of its items.
type target struct {
	List   string  `json:"list"`
	Map    string  `json:"map"`
	Number *uint64 `json:"number"` // in a list
	Key    *string `json:"key"`    // in a map
}

// id returns the collection's name in the session.
func (t *target) id() handler.CollectionID {
	return handler.CollectionID{Name: wire.AppCollectionPrefix + t.List + t.Map, IsList: t.List != ""}
}

// itemKey returns "" if the target names no item.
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
	if (t.List == "") == (t.Map == "") || t.Number != nil && t.List == "" || t.Key != nil && t.Map == "" {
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
	Bytes *[]byte         `json:"bytes"` // instead of Value
}

// applyEdits applies a list of edits in order. It fails like the methods of changes.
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

// selection is what a message "read" selects.
type selection struct {
	target
	State bool `json:"state"` // the state, instead of a collection
	Bytes bool `json:"bytes"` // the values are not JSON
	// Output, if set, names a task. It replaces List with the list of that task's outputs.
	Output  *struct{ Name, Key string } `json:"output"`
	Limit   uint32                      `json:"limit"`
	Reverse bool                        `json:"reverse"`
	Prefix  string                      `json:"prefix"`
	// After and Before are numbers in a list. After is a key in a map.
	After  json.RawMessage `json:"after"`
	Before *uint64         `json:"before"`
}

func (s *selection) id() handler.CollectionID {
	if s.Output != nil {
		return handler.CollectionID{Name: wire.OutputList(s.Output.Name, s.Output.Key), IsList: true}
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

// page converts the result of the selection's read.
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
		case !json.Valid(it.Value) || !utf8.Valid(it.Value):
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

// serveRead returns the encoded response to a message "read". After an error the run or the attempt fails.
func serveRead(from handler.Reader, m *message) ([]byte, error) {
	var s selection
	if err := decodeBounded(m.Select, selectionFieldsMax, &s); err != nil {
		return nil, err
	}
	if s.Output != nil {
		s.List = "output"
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

// lastNumbers returns the number of the last item of each list that belongs to apps.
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
