package restore

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"unicode/utf8"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// ExportAll writes each session as one line of JSON. A last line marks the export as complete, and has the number of
// sessions, which ExportAll also returns.
func (x *Extract) ExportAll(w io.Writer) (sessions int, err error) {
	out := bufio.NewWriterSize(w, pageBytes)
	for s, err := range x.Sessions() {
		if err == nil {
			err = x.export(beginDocument(out, s.ID, s.Identity, ""), s)
		}
		if err != nil {
			return sessions, err
		}
		sessions++
	}
	fmt.Fprintf(out, "{\"complete\":true,\"sessions\":%d}\n", sessions)
	return sessions, out.Flush()
}

// Export writes a session as ExportAll does, but with each value on a line of its own.
func (x *Extract) Export(w io.Writer, s *Session) error {
	out := bufio.NewWriter(w)
	if err := x.export(beginDocument(out, s.ID, s.Identity, "\n"), s); err != nil {
		return err
	}
	return out.Flush()
}

func (x *Extract) export(doc *document, s *Session) error {
	if err := x.eachPage(s, func(page *wire.RestorePage) error {
		for _, c := range page.GetKeys() {
			doc.add(datum{Kind: "key", Key: c.GetKey()}, c.GetValue())
		}
		for _, t := range page.GetTimers() {
			doc.add(datum{Kind: "timer", Key: t.GetId().Label()}, t.GetPayload())
			doc.noteTask(t.GetId())
		}
		doc.addListing(page.GetListing().JSON())
		for _, item := range page.GetCollection().GetItems() {
			d := datum{Kind: admin.KindMap, Collection: page.Collection.GetName(), Key: item.GetKey()}
			if page.Collection.GetList() {
				d.Kind, d.Key = admin.KindList, strconv.FormatUint(wire.ListNumber(d.Key), 10)
			}
			doc.add(d, item.GetValue())
		}
		return doc.err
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
	doc := beginDocument(bufio.NewWriter(w), id, info.Identity, "\n")
	for _, k := range first.Keys {
		doc.add(datum{Kind: "key", Key: k.Key}, k.Value)
	}
	for _, t := range first.Timers {
		doc.add(datum{Kind: "timer", Key: t.Key}, t.Value)
	}
	doc.addListing(first.Listing)
	for _, t := range info.Contents.Tasks {
		doc.noteTask(wire.TaskTimer(t.Name, t.Key))
	}
	for _, l := range info.Contents.AllCollections() {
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
		consistent = last.Index == first.Index
		return consistent, cmp.Or(doc.end(consistent), doc.w.Flush())
	}
}

// datum names one value of a session.
type datum struct {
	Kind       string `json:"kind"`
	Collection string `json:"collection,omitempty"`
	Task       string `json:"task,omitempty"` // the key of the task's timer, if the collection is that task's journal
	Key        string `json:"key"`
}

// document writes the export of a session value by value. It is not valid JSON before its end.
type document struct {
	w         *bufio.Writer
	err       error  // the first error of w
	lineBreak string // precedes each value
	separator string
	tasks     map[string]string // the labels of the session's tasks, by the names of their journals
}

func beginDocument(w *bufio.Writer, id, identity, lineBreak string) *document {
	d := &document{w: w, lineBreak: lineBreak, tasks: map[string]string{}}
	_, d.err = fmt.Fprintf(w, `{"id":%s,"identity":%s,"data":[`, encodeJSON(id), encodeJSON(identity))
	return d
}

// noteTask makes the later items of a task's journal name the task. It ignores other timers.
func (d *document) noteTask(id *wire.TimerID) {
	if id.IsTask() {
		d.tasks[wire.Journal(id.GetName(), id.GetKey())] = id.Label()
	}
}

func (d *document) add(v datum, value []byte) {
	v.Task = d.tasks[v.Collection]
	names := bytes.TrimSuffix(encodeJSON(v), []byte("}"))
	field, encoded := encodeValue(value)
	_, d.err = fmt.Fprintf(d.w, `%s%s%s,"%s":%s}`, d.separator, d.lineBreak, names, field, encoded)
	d.separator = ","
}

// addListing adds the JSON of a session's listing, unless that is empty.
func (d *document) addListing(text []byte) {
	if len(text) > 0 {
		d.add(datum{Kind: "listing"}, text)
	}
}

func (d *document) end(consistent bool) error {
	_, d.err = fmt.Fprintf(d.w, "%s],\"consistent\":%t}\n", d.lineBreak, consistent)
	return d.err
}

// encodeValue returns the field for a value, and that field's JSON. The value's exact bytes can be recovered from both.
// So JSON is copied without a change, and counts as text if it would break the line, or if a parser would drop white
// space around it.
func encodeValue(value []byte) (field string, encoded []byte) {
	switch {
	case !utf8.Valid(value):
		return "base64", encodeJSON(base64.StdEncoding.EncodeToString(value))
	case json.Valid(value) && !bytes.ContainsAny(value, "\r\n") && len(bytes.TrimSpace(value)) == len(value):
		return "json", value
	}
	return "text", encodeJSON(string(value))
}

func encodeJSON[T string | datum](v T) []byte {
	text, _ := json.Marshal(v) // cannot fail for these types
	return text
}
