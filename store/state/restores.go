package state

import (
	"cmp"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// Restore is a session that is being restored from a backup. It counts against the disk budget, but is in no index of
// sessions, so only its own commands can reach it.
type Restore struct {
	Draft    Session
	Number   uint64 // the unique position of its BeginRestore
	Replaces uint64 // the first epoch of the session that it may end, or 0
	Pages    uint64 // that have been staged

	lastCollection, lastKey string // of the last staged item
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
	Charge: (*Restore).bytes, Sums: []*table.Sum[Restore]{coldInRestores, restoreCount},
	Expiry: &table.Expiry[Restore]{
		Clock: table.EntryTime, At: func(v *Restore) *uint64 { return &v.untilUS }, Prompt: true,
		Removed: func(w table.Writable, v *Restore) { w.(*Tx).dropDraft(v) },
	},
})

var restoreCount = &table.Sum[Restore]{ID: 132, Term: func(k table.Key, _ *Restore) (table.Key, table.Counts) { return k, table.Counts{1} }}

func (v *Restore) bytes() int { return v.Draft.Bytes() }

// Restore returns the unfinished restore of a session with a nonce, or nil.
func (r *Reader) Restore(session string, nonce []byte) *Restore {
	return restores.Get(r, table.NewKey().Text(session).Tail(string(nonce)))
}

// Restores returns the number of unfinished restores.
func (r *Reader) Restores() int { return int(restoreCount.Get(r, nil)[0]) }

// PutRestore stores a restore, which then waits for wire.RestoreIdleMax.
func (tx *Tx) PutRestore(v *Restore) {
	v.untilUS = tx.EntryTimeUS() + uint64(wire.RestoreIdleMax.Microseconds())
	v.Draft.ResetTTL(tx.TimeUS()) // keeps the header valid (S8)
	restores.Put(tx, v)
}

// Precedes reports whether all staged items come before those of c, which are sorted. Items are written without a read,
// so a repeated key would be counted twice.
func (v *Restore) Precedes(c *wire.CollectionChange) bool {
	var first string
	if len(c.GetItems()) > 0 {
		first = c.Items[0].GetKey()
	}
	return cmp.Or(cmp.Compare(v.lastCollection, c.GetName()), cmp.Compare(v.lastKey, first)) < 0
}

// StageRestorePage adds a valid page to a restore.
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
	v.Pages++
	tx.PutRestore(v)
}

// TakeDraft ends a restore, and returns its session, which the caller adds.
func (tx *Tx) TakeDraft(v *Restore) *Session {
	restores.Delete(tx, v)
	return &v.Draft
}

// DropRestore ends a restore, and removes its pages.
func (tx *Tx) DropRestore(v *Restore) {
	restores.Delete(tx, v)
	tx.dropDraft(v)
}

func (tx *Tx) dropDraft(v *Restore) {
	v.Draft.Rows.Suspend(tx)
	tx.dropSpaces(&v.Draft)
}
