// Package archive is an application for tests of large sessions. Each call appends to a list, and also changes a map and
// a list that is cleared now and then. A Writer knows what the session must hold.
package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

const (
	indexKeys  = 64 // of the map
	clearEvery = 50 // calls
)

var (
	entries = handlers.List[[]byte]("entries").WithCodec(rawCodec{})
	index   = handlers.Map[uint64]("index")
	recent  = handlers.List[uint64]("recent")
)

type rawCodec struct{}

func (rawCodec) Marshal(v any) ([]byte, error) { return v.([]byte), nil }

func (rawCodec) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = data
	return nil
}

// indexKeysOf returns the key that the nth call sets, and the key that it then deletes.
func indexKeysOf(n int64) (set, deleted string) {
	return strconv.FormatInt(n%indexKeys, 10), strconv.FormatInt(5*n%(2*indexKeys), 10)
}

// contents holds the hashes of a page of entries, and the other collections.
type contents struct {
	Entries, Recent []uint64
	Index           map[string]uint64
}

// Register adds the application's methods.
func Register(mux *handlers.Mux) {
	mux.Handle("archive.add", add)
	mux.HandleRead("archive.read", read)
}

func add(tx *handlers.Tx, entry []byte) ([]byte, error) {
	n, err := entries.Append(tx, entry)
	set, deleted := indexKeysOf(n)
	if err == nil {
		err = index.Set(tx, set, xxhash.Sum64(entry))
	}
	if err == nil {
		_, err = index.Delete(tx, deleted)
	}
	if err == nil && n%clearEvery == 0 {
		err = recent.Clear(tx)
	}
	if err == nil {
		_, err = recent.Append(tx, xxhash.Sum64(entry))
	}
	return strconv.AppendInt(nil, n, 10), err
}

func read(v *handlers.View, input []byte) ([]byte, error) {
	after, _ := strconv.ParseInt(string(input), 10, 64)
	page, err := entries.Read(v, handlers.Span{After: after})
	if err != nil {
		return nil, err
	}
	last, err := recent.Read(v, handlers.Span{Limit: 2 * clearEvery})
	if err != nil {
		return nil, err
	}
	keys, err := index.Read(v, handlers.Range{Limit: 2 * indexKeys})
	if err != nil {
		return nil, err
	}
	c := contents{Recent: last.Values(), Index: map[string]uint64{}}
	for _, entry := range page.Values() {
		c.Entries = append(c.Entries, xxhash.Sum64(entry))
	}
	for _, item := range keys.Items {
		c.Index[item.Key] = item.Value
	}
	return json.Marshal(c)
}

// Writer is the only writer of a session. It is not safe for concurrent use.
type Writer struct {
	session *baton.Session
	random  *rand.ChaCha8
	want    contents
}

// NewWriter returns the writer of a new session.
func NewWriter(s *baton.Session) *Writer {
	return &Writer{session: s, random: rand.NewChaCha8([32]byte{}), want: contents{Index: map[string]uint64{}}}
}

// Entries returns the number of entries that were added.
func (w *Writer) Entries() int { return len(w.want.Entries) }

// Add adds an entry of random bytes. After an error the Writer must not be used.
func (w *Writer) Add(ctx context.Context, bytes int) error {
	entry := make([]byte, bytes)
	_, _ = w.random.Read(entry)
	n, hash := int64(w.Entries()+1), xxhash.Sum64(entry)
	reply, err := w.session.Call(ctx, "archive.add", entry)
	if err != nil || string(reply.Payload) != strconv.FormatInt(n, 10) {
		return fmt.Errorf("entry %d got the number %q: %v", n, reply.Payload, err)
	}
	set, deleted := indexKeysOf(n)
	w.want.Index[set] = hash
	delete(w.want.Index, deleted)
	if n%clearEvery == 0 {
		w.want.Recent = nil
	}
	w.want.Entries, w.want.Recent = append(w.want.Entries, hash), append(w.want.Recent, hash)
	return nil
}

// Check reads all items, and returns an error unless they are those that the Writer has added.
func (w *Writer) Check(ctx context.Context) error {
	for after := 0; ; {
		var got contents
		reply, err := w.session.Query(ctx, "archive.read", []byte(strconv.Itoa(after)))
		if err == nil {
			err = json.Unmarshal(reply.Payload, &got)
		}
		switch end := min(after+len(got.Entries), w.Entries()); {
		case err != nil:
			return err
		case !slices.Equal(got.Entries, w.want.Entries[after:end]) || len(got.Entries) == 0 && after < w.Entries():
			return fmt.Errorf("the entries after %d of %d are not those that were added", after, w.Entries())
		case !slices.Equal(got.Recent, w.want.Recent) || !maps.Equal(got.Index, w.want.Index):
			return fmt.Errorf("the other collections are %v and %v, want %v and %v", got.Recent, got.Index, w.want.Recent, w.want.Index)
		case len(got.Entries) == 0:
			return nil
		default:
			after = end
		}
	}
}
