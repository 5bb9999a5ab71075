package keyspace

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Mirror is an ordered key-value store that holds a copy of a Table, which itself lives in memory. The table writes its
// changes to the mirror, and Open rebuilds the table from it after a restart.
type Mirror interface {
	Set(key, value []byte)
	Delete(key []byte)
	// Scan calls yield for each key in order, until it returns false.
	Scan(yield func(key, value []byte) bool)
}

// The first byte of a key in a Mirror. Each value is a wire.SnapshotRecord, and they are loaded in this order.
const (
	mirrorQuota = iota
	mirrorWriter
	mirrorRemoval
	mirrorRevision
	mirrorKey
)

// changes tracks what WriteChanges must write to the Mirror. keys and writers name the entries that have changed since
// the last call. The other fields describe the history and the quotas as the mirror has them. The methods do nothing on
// a nil pointer, which a table without a mirror has.
type changes struct {
	keys    map[string]bool
	writers map[uint64]bool
	// firstRemoval and endRemoval delimit the remembered deletions of keys that the mirror has: those with numbers in
	// [firstRemoval, endRemoval). See history.dropped for the numbers.
	firstRemoval, endRemoval uint64
	revision                 uint64
	quotas                   []*wire.KeyQuota
}

func (c *changes) noteRow(r row) bool {
	if c != nil {
		c.keys[keyOf(r.rec)] = true
	}
	return true
}

func (c *changes) noteWriter(w *writer) {
	if c != nil {
		c.writers[w.id] = true
	}
}

func numberedKey(kind byte, n uint64) []byte { return binary.BigEndian.AppendUint64([]byte{kind}, n) }

// Open returns the table that a Mirror holds. From then on the table notes its changes for WriteChanges.
func Open(m Mirror) (t *Table, err error) {
	t = New()
	m.Scan(func(key, value []byte) bool {
		rec := &wire.SnapshotRecord{}
		if key[0] == mirrorRemoval && len(t.history.removals) == 0 {
			t.history.dropped = binary.BigEndian.Uint64(key[1:])
		}
		if proto.Unmarshal(value, rec) != nil || !t.LoadRecord(rec) {
			err = fmt.Errorf("keyspace: the stored record %q is malformed", key)
		}
		return err == nil
	})
	h := &t.history
	t.changed = &changes{
		keys:         map[string]bool{},
		writers:      map[uint64]bool{},
		firstRemoval: h.dropped,
		endRemoval:   h.dropped + uint64(len(h.removals)),
		revision:     h.revision,
	}
	t.changed.quotas, _ = t.Quotas()
	return t, err
}

// LoadRecord adds one record of a snapshot to the table. The records must come in this order: quotas, writers, history,
// keys. It reports false if the record is malformed, repeated or of another kind.
func (t *Table) LoadRecord(rec *wire.SnapshotRecord) bool {
	switch k := rec.GetKind().(type) {
	case *wire.SnapshotRecord_KeyQuota:
		return t.SetQuota(k.KeyQuota)
	case *wire.SnapshotRecord_KeyWriter:
		return t.LoadWriter(k.KeyWriter)
	case *wire.SnapshotRecord_KeyHistory:
		return t.LoadHistory(k.KeyHistory)
	case *wire.SnapshotRecord_Key:
		return t.LoadRow(k.Key)
	}
	return false
}

// WriteChanges writes the changes since the last call to the Mirror from which the table was opened.
func (t *Table) WriteChanges(m Mirror) {
	c := t.changed
	set := func(key []byte, rec *wire.SnapshotRecord) {
		value, _ := proto.Marshal(rec) // only invalid UTF-8 could fail, and the only string has passed through the log
		m.Set(key, value)
	}
	for _, key := range slices.Sorted(maps.Keys(c.keys)) {
		at := append([]byte{mirrorKey}, key...)
		if r, ok := t.findRow([]byte(key)); ok {
			asRowVisitor(func(k *wire.KeyRow) bool {
				set(at, &wire.SnapshotRecord{Kind: &wire.SnapshotRecord_Key{Key: k}})
				return true
			})(r)
		} else {
			m.Delete(at)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(c.writers)) {
		if w := t.writers[id]; w != nil {
			set(numberedKey(mirrorWriter, id), &wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyWriter{KeyWriter: w.proto()}})
		} else {
			m.Delete(numberedKey(mirrorWriter, id))
		}
	}
	clear(c.keys)
	clear(c.writers)
	if quotas, _ := t.Quotas(); !slices.EqualFunc(quotas, c.quotas, func(a, b *wire.KeyQuota) bool { return proto.Equal(a, b) }) {
		for i := range c.quotas {
			m.Delete(numberedKey(mirrorQuota, uint64(i)))
		}
		for i, q := range quotas {
			set(numberedKey(mirrorQuota, uint64(i)), &wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyQuota{KeyQuota: q}})
		}
		c.quotas = quotas
	}
	t.writeHistory(m, func(key []byte, h *wire.KeyHistory) {
		set(key, &wire.SnapshotRecord{Kind: &wire.SnapshotRecord_KeyHistory{KeyHistory: h}})
	})
}

func (t *Table) writeHistory(m Mirror, set func(key []byte, h *wire.KeyHistory)) {
	c, h := t.changed, &t.history
	if c.revision == h.revision {
		return
	}
	for ; c.firstRemoval < h.dropped; c.firstRemoval++ {
		m.Delete(numberedKey(mirrorRemoval, c.firstRemoval))
	}
	for c.endRemoval = max(c.endRemoval, h.dropped); c.endRemoval < h.dropped+uint64(len(h.removals)); c.endRemoval++ {
		r := h.removals[c.endRemoval-h.dropped]
		set(numberedKey(mirrorRemoval, c.endRemoval), &wire.KeyHistory{Removals: []*wire.KeyRemoval{{Hash: r.hash, Revision: r.revision}}})
	}
	set([]byte{mirrorRevision}, &wire.KeyHistory{Revision: h.revision, Horizon: h.horizon})
	c.revision = h.revision
}
