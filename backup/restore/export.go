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
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
)

// ExportAll writes each session as one line of JSON. A last line marks the export as complete, and has the number of
// sessions, which ExportAll also returns, and the revocations of users in all sessions.
func (x *Extract) ExportAll(w io.Writer) (sessions int, err error) {
	out := bufio.NewWriterSize(w, pageBytes)
	for s, err := range x.Sessions() {
		if err == nil {
			err = x.export(beginDocument(out, s.RestoreRequest, ""), s)
		}
		if err != nil {
			return sessions, err
		}
		sessions++
	}
	fmt.Fprintf(out, "{\"complete\":true,\"sessions\":%d%s}\n", sessions, encodeRevocations(x.revocationsOf("")))
	return sessions, out.Flush()
}

// Export writes a session as ExportAll does, but with each value on a line of its own.
func (x *Extract) Export(w io.Writer, s *Session) error {
	out := bufio.NewWriter(w)
	if err := x.export(beginDocument(out, s.RestoreRequest, "\n"), s); err != nil {
		return err
	}
	return out.Flush()
}

func (x *Extract) export(doc *document, s *Session) error {
	if err := x.eachPage(s, func(page *wire.RestorePage) error {
		for _, c := range page.GetKeys() {
			doc.add(datum{Kind: kindKey, Key: c.GetKey()}, c.GetValue())
		}
		for _, t := range page.GetTimers() {
			doc.addTimer(t, s.saved.LogStartUS())
		}
		doc.addListing(page.GetListing().JSON())
		if c := page.GetCollection(); c.GetList() && len(c.Items) == 0 {
			doc.addEmptyList(c.Name, c.Last)
		}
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
	return doc.end(x.revocationsOf(s.ID), true)
}

// ExportLive is Extract.Export for a session of a running cluster. It reads page by page, and does not stop the session.
// So consistent is false if the session has changed meanwhile. It fails with SESSION_CLOSED if the id was opened again.
func ExportLive(ctx context.Context, w io.Writer, a *admin.Client, id string) (consistent bool, err error) {
	first, err := a.ReadSession(ctx, admin.ReadRequest{ID: id, Values: true, Record: true})
	if err != nil {
		return false, err
	}
	info, err := a.Session(ctx, id)
	if err != nil {
		return false, err
	}
	row := &wire.SessionRow{}
	if err := proto.Unmarshal(first.Record, row); err != nil {
		return false, err
	}
	doc := beginDocument(bufio.NewWriter(w), admin.RestoreRequest{
		ID: id, Identity: row.Identity, TTLUS: row.TtlUs, Shared: row.Shared, StateVersion: row.StateVersion, IsNew: row.IsNew,
		DeadlineUS: row.DeadlineUs,
	}, "\n")
	for _, k := range first.Keys {
		doc.add(datum{Kind: kindKey, Key: k.Key}, k.Value)
	}
	for _, t := range row.Timers {
		doc.addTimer(changeOf(t), first.LogStartUS)
	}
	doc.addListing(row.Listing.JSON())
	for _, l := range info.Contents.AllCollections() {
		if l.Kind == admin.KindList && l.Items == 0 {
			doc.addEmptyList(l.Name, l.Last)
		}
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
	revocations, err := liveRevocations(
		id,
		func(after admin.RevocationKey) ([]admin.Revocation, error) { return a.Revocations(ctx, after) },
	)
	if err != nil {
		return false, err
	}
	switch last, err := a.ReadSession(ctx, admin.ReadRequest{ID: id}); {
	case err != nil:
		return false, err
	case last.FirstEpoch != first.FirstEpoch:
		return false, wire.Errorf(wire.Code_SESSION_CLOSED, "another session has got the id %q during the export: discard the output", id)
	default:
		consistent = last.Index == first.Index
		return consistent, cmp.Or(doc.end(revocations, consistent), doc.w.Flush())
	}
}

// The kinds of values, besides admin.KindList and admin.KindMap.
const (
	kindKey       = "key"
	kindTimer     = "timer"
	kindListing   = "listing"
	kindEmptyList = "empty_list" // its key is the number of the last item that the list has had
)

// ttlNever is the "ttl_s" of a session that does not expire.
const ttlNever = -1

// datum names one value of a session.
type datum struct {
	Kind       string `json:"kind"`
	Collection string `json:"collection,omitempty"`
	Task       string `json:"task,omitempty"` // the key of the task's timer, if the collection is that task's journal
	Key        string `json:"key"`
	// The remaining fields describe a timer.
	Name   string    `json:"name,omitempty"` // of its handler, if that has a slash, which makes Key ambiguous
	Due    time.Time `json:"due,omitzero"`   // only of an alarm that is going to run
	EveryS float64   `json:"every_s,omitempty"`
	// Cause is the number from which, with the session's id, the idempotency keys of the timer's handlers derive.
	Cause uint64 `json:"cause,omitempty,string"`
}

// document writes the export of a session value by value. It is not valid JSON before its end.
type document struct {
	w         *bufio.Writer
	err       error  // the first error of w
	lineBreak string // precedes each value
	separator string
	tasks     map[string]string // the labels of the session's tasks, by the names of their journals
}

func beginDocument(w *bufio.Writer, s admin.RestoreRequest, lineBreak string) *document {
	d := &document{w: w, lineBreak: lineBreak, tasks: map[string]string{}}
	ttlS := float64(s.TTLUS) / 1e6
	if s.TTLUS == wire.TTLNeverUS {
		ttlS = ttlNever
	}
	fmt.Fprintf(w, `{"id":%s,"identity":%s,`, encodeJSON(s.ID), encodeJSON(s.Identity))
	if s.DeadlineUS != 0 {
		fmt.Fprintf(w, `"deadline_us":%d,`, s.DeadlineUS)
	}
	if s.IsNew {
		fmt.Fprint(w, `"new":true,`)
	}
	_, d.err = fmt.Fprintf(w, `"ttl_s":%s,"shared":%t,"state_version":%d,"data":[`, encodeJSON(ttlS), s.Shared, s.StateVersion)
	return d
}

// addTimer adds a timer whose times count from the Unix time logStartUS, which is 0 if it is unknown.
func (d *document) addTimer(t *wire.TimerChange, logStartUS int64) {
	id, state := t.GetId(), t.GetState()
	v := datum{Kind: kindTimer, Key: id.Label(), Cause: state.GetCause()}
	if strings.Contains(id.GetName(), "/") {
		v.Name = id.GetName()
	}
	hasFailed := state.GetEveryUs() == 0 && (state.GetKept() != nil || state.GetFailure() != nil)
	switch {
	case id.IsTask():
		d.tasks[wire.Journal(id.GetName(), id.GetKey())] = v.Key
	case id.IsWork() && !id.IsStream() && !hasFailed && logStartUS != 0:
		v.Due = time.UnixMicro(logStartUS + int64(cmp.Or(state.GetScheduledUs(), t.GetDueUs()))).UTC()
		v.EveryS = float64(state.GetEveryUs()) / 1e6
	}
	d.add(v, t.GetPayload())
}

func (d *document) addEmptyList(name string, last uint64) {
	if !wire.IsInternalList(name) {
		d.add(datum{Kind: kindEmptyList, Collection: name, Key: strconv.FormatUint(last, 10)}, nil)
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
		d.add(datum{Kind: kindListing}, text)
	}
}

func (d *document) end(revocations []admin.Revocation, consistent bool) error {
	_, d.err = fmt.Fprintf(d.w, "%s]%s,\"consistent\":%t}\n", d.lineBreak, encodeRevocations(revocations), consistent)
	return d.err
}

// encodeValue returns the field for a value, and that field's JSON. The value's exact bytes can be recovered from both.
// So JSON is copied without a change, and counts as text if it would break the line, or if a parser would drop white
// space around it.
func encodeValue(value []byte) (field string, encoded []byte) {
	switch {
	case !utf8.Valid(value):
		return "base64", encodeJSON(base64.StdEncoding.EncodeToString(value))
	case wire.IsJSON(value) && !bytes.ContainsAny(value, "\r\n") && len(bytes.TrimSpace(value)) == len(value):
		return "json", value
	}
	return "text", encodeJSON(string(value))
}

func encodeJSON[T string | float64 | datum | []revocation](v T) []byte {
	text, _ := json.Marshal(v) // cannot fail for these types
	return text
}
