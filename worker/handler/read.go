package handler

import (
	"sync/atomic"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// ReadItemsMax and ReadBytesMax bound the number and the size of the collection items that one run of a handler may
// read (D9). The read that exceeds a bound still succeeds; all later reads fail. A read that finds nothing counts as
// one item.
const (
	ReadItemsMax = 16_384
	ReadBytesMax = 16 << 20
)

var errTooManyReads = wire.Errorf(wire.Code_TOO_MANY_ITEMS,
	"a handler reads at most %d items, and %d bytes of them: continue in another call, or read in a task", ReadItemsMax, ReadBytesMax)

// Reader reads keys and items of one session: it is a View, or the attempt of a task.
type Reader interface {
	// Read returns what r selects. The caller must not modify the values.
	Read(r *wire.Read) (*wire.Page, error)
}

// readBudget counts the items that one run of a handler has read.
type readBudget struct{ items, bytes atomic.Int64 }

// readPage reads the items that r selects from a collection, and counts them against the handler's limits. It fails
// with TOO_MANY_ITEMS if the handler has already reached ReadItemsMax or ReadBytesMax.
func (b *readBudget) readPage(l *wire.Collection, from state.Ordered, r *wire.Read) (*wire.Page, error) {
	if b.items.Load() >= ReadItemsMax || b.bytes.Load() >= ReadBytesMax {
		return nil, errTooManyReads
	}
	page := state.ReadPage(l, from, r)
	b.items.Add(int64(max(len(page.Items), 1)))
	for _, item := range page.Items {
		b.bytes.Add(int64(len(item.Key) + len(item.Value)))
	}
	return page, nil
}

// Read implements Reader. A read of items may wait briefly for the node's replica. An invalid or excessive read fails
// with BAD_KEY, BAD_REQUEST or TOO_MANY_ITEMS. After any other error the worker drops whatever the handler returns, and
// the request runs again.
//
// A read of the session's keys returns all selected keys at once, because together they have at most wire.StateBytesMax
// bytes.
func (v *View) Read(r *wire.Read) (*wire.Page, error) {
	if v.tx != nil && v.hook == nil {
		return v.read(r, &v.tx.reads)
	}
	return v.read(r, &v.reads)
}

// Unbounded returns a Reader whose reads do not count against ReadItemsMax and ReadBytesMax.
func (v *View) Unbounded() Reader { return unboundedReader{v} }

type unboundedReader struct{ view *View }

func (u unboundedReader) Read(r *wire.Read) (*wire.Page, error) {
	return u.view.read(r, new(readBudget))
}

func (v *View) read(r *wire.Read, budget *readBudget) (page *wire.Page, err error) {
	id := CollectionID{r.GetCollection(), r.GetList()}
	if id.Name != "" || r.GetKey() == "" && r.GetLimit() == 0 { // Get and Scan record the reads of keys
		v.recorded.addRows(r)
	}
	switch {
	case r.GetKey() == "" && r.GetLimit() == 0:
		return v.describeCollections(id)
	case id.Name == "":
		return v.readKeys(r), nil
	case r.GetReverse() && !id.IsList:
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "only a list is read in reverse")
	case v.tx != nil:
		err = v.tx.withItems(id, func(l *wire.Collection, items state.Ordered) error {
			page, err = budget.readPage(l, items, r)
			return err
		})
		return page, err
	}
	l, items := findCollection(v.state.Collections(), id.Name), state.Ordered(state.Empty{})
	if err = id.check(l); err == nil && l != nil {
		items, err = v.state.Items(id.Name)
	}
	if err != nil {
		return nil, err
	}
	return budget.readPage(l, items, r)
}

// describeCollections returns a page with the descriptions of all collections, and no items. If id has a name, it also
// returns an error if that name is invalid, or if a list is used as a map or the reverse.
func (v *View) describeCollections(id CollectionID) (*wire.Page, error) {
	page := &wire.Page{Collections: v.Collections()}
	if id.Name == "" {
		return page, nil
	}
	return page, id.check(findCollection(page.Collections, id.Name))
}

// Collections describes the session's collections, sorted by name. The caller must not modify them.
func (v *View) Collections() (all []*wire.Collection) {
	tx := v.tx
	if tx == nil {
		return v.state.Collections()
	}
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return nil
	}
	for _, l := range tx.over.drafts.describeAll(tx.over.base) {
		all = append(all, cloneCollection(l))
	}
	return all
}

func (v *View) readKeys(r *wire.Read) *wire.Page {
	page := &wire.Page{}
	if r.GetKey() == "" {
		for key, value := range v.Scan(r.GetPrefix(), r.GetAfter()) {
			page.Items = append(page.Items, &wire.Change{Key: key, Value: value})
		}
	} else if value, ok := v.Get(r.GetKey()); ok {
		page.Items = []*wire.Change{{Key: r.GetKey(), Value: value}}
	}
	return page
}

// IsCurrentAttempt reports whether ref names the current attempt of one of the session's tasks. The result is false if
// the task has ended or was cancelled, or if a later attempt has replaced the attempt.
func (v *View) IsCurrentAttempt(ref *wire.AttemptRef) bool {
	attempt := v.timer(ref.GetTask()).GetAttempt()
	return attempt != nil && attempt.GetToken() == ref.GetToken()
}

func (v *View) timer(id *wire.TimerID) *wire.Timer {
	if v.tx != nil {
		return v.tx.Timer(id)
	}
	return v.state.Timer(id)
}
