package state

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Restore is a session that is being restored from a backup, page by page. Draft holds what has been loaded so far. The
// draft counts against the disk budget, but is not in the table Sessions, so only the commands of the restore can see
// it.
type Restore struct {
	Draft    Session
	Number   uint64 // identifies the restore: the log position of its BeginRestore
	Replaces uint64 // the FirstEpoch of the existing session that the restore may replace, or 0
	Pages    uint64 // the number of pages that have been loaded

	lastCollection, lastKey string // the collection and the key of the last item that was loaded
	untilUS                 uint64
}

var restores = table.Declare(&table.Table[Restore]{
	ID: 130, Name: "restores",
	Key: func(k table.Key, v *Restore) table.Key { return k.Text(v.Draft.ID).Tail(string(v.Draft.Nonce)) },
	Code: func(v *Restore, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			v.Draft.ID, _ = key.CutText()
		}
		for _, p := range [...]*uint64{&v.Number, &v.Replaces, &v.Pages, &v.untilUS} {
			c.Uint(p)
		}
		c.String(&v.lastCollection)
		c.String(&v.lastKey)
		v.Draft.code(c)
	},
	Valid:  func(v *Restore) bool { return v.Draft.isValid() },
	Spaces: func(v *Restore) []*table.Space { return v.Draft.Spaces() },
	Charge: (*Restore).bytes, Sums: []*table.Sum[Restore]{restoreCount},
	Expiry: &table.Expiry[Restore]{
		Clock: table.EntryTime, At: func(v *Restore) *uint64 { return &v.untilUS }, Prompt: true,
		Removed: func(w table.Writable, v *Restore) { w.(*Tx).dropDraft(v) },
	},
})

var restoreCount = &table.Sum[Restore]{ID: 132, Term: func(k table.Key, _ *Restore) (table.Key, table.Counts) { return k, table.Counts{1} }}

func (v *Restore) bytes() int { return v.Draft.Bytes() }

// Restore returns the unfinished restore from a backup that was begun with the given session id and nonce, or nil.
func (r *Reader) Restore(session string, nonce []byte) *Restore {
	return restores.Get(r, table.NewKey().Text(session).Tail(string(nonce)))
}

// Restores returns the number of unfinished restores.
func (r *Reader) Restores() int { return int(restoreCount.Get(r, nil)[0]) }

// PutRestore stores an unfinished restore, and restarts its timeout: the restore is dropped unless it is stored again
// within wire.RestoreIdleMax.
func (tx *Tx) PutRestore(v *Restore) {
	v.untilUS = tx.EntryTimeUS() + uint64(wire.RestoreIdleMax.Microseconds())
	v.Draft.ResetTTL(tx.TimeUS()) // keeps the header valid (S8)
	restores.Put(tx, v)
}

// Precedes reports whether all items that the restore has loaded so far sort before the items of c, by collection and
// key. The items of c must be sorted. Pages must arrive in this order because items are stored without checking whether
// they exist, so a repeated key would be counted twice.
func (v *Restore) Precedes(c *wire.CollectionChange) bool {
	var first string
	if len(c.GetItems()) > 0 {
		first = c.Items[0].GetKey()
	}
	return cmp.Or(cmp.Compare(v.lastCollection, c.GetName()), cmp.Compare(v.lastKey, first)) < 0
}

// StageRestorePage loads a page of keys, timers and items into the session that is being restored, and stores the
// restore. The caller has validated the page.
func (tx *Tx) StageRestorePage(v *Restore, page *wire.RestorePage) {
	for _, c := range page.GetKeys() {
		tx.ChangeKey(&v.Draft, c)
	}
	for _, c := range page.GetTimers() {
		tx.ReplaceTimer(&v.Draft, c.GetId(), TimerAfter(c, nil, tx.TimeUS(), tx.Position()))
	}
	if c := page.GetCollection(); c != nil {
		tx.ChangeCollection(&v.Draft, c)
		v.lastCollection, v.lastKey = c.GetName(), ""
		if len(c.Items) > 0 {
			v.lastKey = c.Items[len(c.Items)-1].GetKey()
		}
	}
	if l := page.GetListing(); l != nil {
		tx.storeListing(&v.Draft, l) // no list has the session before TakeDraft
	}
	v.Pages++
	tx.PutRestore(v)
}

// TakeDraft completes a restore: it deletes the restore's row, and returns the restored session. The caller must add
// that session with AddSession.
func (tx *Tx) TakeDraft(v *Restore) *Session {
	restores.Delete(tx, v)
	tx.addTagRows(&v.Draft)
	return &v.Draft
}

// DropRestore abandons a restore, and deletes all that it has loaded.
func (tx *Tx) DropRestore(v *Restore) {
	restores.Delete(tx, v)
	tx.dropDraft(v)
}

func (tx *Tx) dropDraft(v *Restore) {
	v.Draft.Rows.Suspend(tx)
	tx.dropSpaces(&v.Draft)
}
