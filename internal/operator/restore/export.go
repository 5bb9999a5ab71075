package restore

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"unicode/utf8"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// Export writes a session of the backup as one JSON object.
func (x *Extract) Export(w io.Writer, s *Session) error {
	doc := beginDocument(w, s.ID, s.Identity)
	if err := x.eachPage(s, func(page *wire.RestorePage) error {
		for _, c := range page.GetKeys() {
			doc.add(datum{Kind: "key", Key: c.GetKey()}, c.GetValue())
		}
		for _, t := range page.GetTimers() {
			doc.add(datum{Kind: "timer", Key: t.GetId().Label()}, t.GetPayload())
		}
		for _, item := range page.GetCollection().GetItems() {
			d := datum{Kind: admin.KindMap, Collection: page.Collection.GetName(), Key: item.GetKey()}
			if page.Collection.GetList() {
				d.Kind, d.Key = admin.KindList, strconv.FormatUint(wire.ListNumber(d.Key), 10)
			}
			doc.add(d, item.GetValue())
		}
		return doc.w.Flush()
	}); err != nil {
		return err
	}
	return doc.end(true)
}

// ExportLive is Extract.Export for a session of a running cluster. It reads page by page, and does not stop the session.
// So consistent is false if the session has changed meanwhile. It fails with SESSION_CLOSED if the id was opened again.
func ExportLive(ctx context.Context, w io.Writer, a *admin.Client, id string) (consistent bool, err error) {
	first, err := a.ReadSession(ctx, admin.ReadRequest{ID: id, Values: true, Timers: true})
	if err != nil {
		return false, err
	}
	info, err := a.Session(ctx, id)
	if err != nil {
		return false, err
	}
	doc := beginDocument(w, id, info.Identity)
	for _, k := range first.Keys {
		doc.add(datum{Kind: "key", Key: k.Key}, k.Value)
	}
	for _, t := range first.Timers {
		doc.add(datum{Kind: "timer", Key: t.Key}, t.Value)
	}
	for _, l := range info.Contents.Collections {
		for req, more := (admin.ItemsRequest{ID: id, Collection: l.Name}), true; more; {
			page, err := a.ReadItems(ctx, req)
			if wire.CodeOf(err) == wire.Code_KEY_NOT_FOUND { // it was cleared meanwhile
				break
			}
			if err = cmp.Or(err, doc.w.Flush()); err != nil {
				return false, err
			}
			for _, item := range page.Items {
				doc.add(datum{Kind: l.Kind, Collection: l.Name, Key: item.Key}, item.Value)
				req.After = item.Key
			}
			more = page.More
		}
	}
	switch last, err := a.ReadSession(ctx, admin.ReadRequest{ID: id}); {
	case err != nil:
		return false, err
	case last.FirstEpoch != first.FirstEpoch:
		return false, wire.Errorf(wire.Code_SESSION_CLOSED, "another session has got the id %q during the export: discard the output", id)
	default:
		return last.Index == first.Index, doc.end(last.Index == first.Index)
	}
}

// datum is one value of a session. Exactly one of JSON, Text and Base64 is set.
type datum struct {
	Kind       string          `json:"kind"`
	Collection string          `json:"collection,omitempty"`
	Key        string          `json:"key"`
	JSON       json.RawMessage `json:"json,omitempty"`
	Text       *string         `json:"text,omitempty"`
	Base64     []byte          `json:"base64,omitempty"`
}

// document writes an export value by value. It is not valid JSON before its end.
type document struct {
	w         *bufio.Writer // keeps its first error
	separator string
}

func beginDocument(w io.Writer, id, identity string) *document {
	d := &document{w: bufio.NewWriter(w)}
	fmt.Fprintf(d.w, `{"id":%s,"identity":%s,"data":[`, encodeJSON(id), encodeJSON(identity))
	return d
}

func (d *document) add(v datum, value []byte) {
	switch {
	case !utf8.Valid(value):
		v.Base64 = value
	case json.Valid(value):
		v.JSON = value
	default:
		v.Text = new(string(value))
	}
	fmt.Fprintf(d.w, "%s\n%s", d.separator, encodeJSON(v))
	d.separator = ","
}

func (d *document) end(consistent bool) error {
	fmt.Fprintf(d.w, "\n],\"consistent\":%t}\n", consistent)
	return d.w.Flush()
}

func encodeJSON[T string | datum](v T) []byte {
	text, _ := json.Marshal(v) // cannot fail for these types
	return text
}
