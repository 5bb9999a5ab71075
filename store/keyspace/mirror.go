package keyspace

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Mirror is an ordered key-value store that holds a copy of a Table, which itself lives in memory. The table writes its
// changes to the mirror, and Open rebuilds the table from it after a restart.
type Mirror interface {
	// Set stores a copy of its arguments.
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
	// keys maps each changed key to its latest row. After a removal it has the zero row, and WriteChanges asks the table.
	keys    map[string]row
	writers map[uint64]bool
	// firstRemoval and endRemoval delimit the remembered deletions of keys that the mirror has: those with numbers in
	// [firstRemoval, endRemoval). See history.dropped for the numbers.
	firstRemoval, endRemoval uint64
	revision                 uint64
	quotas                   []*wire.KeyQuota
}

func (c *changes) noteInserted(r row) {
	if c != nil {
		c.keys[keyOf(r.rec)] = r
	}
}

// noteRemoved marks a key as changed, but not as deleted: undoing a FLUSHALL restores its row without a call of noteInserted.
func (c *changes) noteRemoved(r row) bool {
	if c != nil {
		c.keys[keyOf(r.rec)] = row{}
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
		keys:         map[string]row{},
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
		// Marshalling fails only for a string that is not UTF-8. A record's only string comes from the log, which refuses those.
		t.scratch, _ = proto.MarshalOptions{}.MarshalAppend(t.scratch[:0], rec)
		m.Set(key, t.scratch)
	}
	t.writeRows(m, set)
	for _, id := range slices.Sorted(maps.Keys(c.writers)) {
		if w := t.writers[id]; w != nil {
			m.Set(numberedKey(mirrorWriter, id), w.marshalRecord())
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

func (t *Table) writeRows(m Mirror, set func(key []byte, rec *wire.SnapshotRecord)) {
	if len(t.changed.keys) == 0 {
		return
	}
	at, kind := []byte{mirrorKey}, &wire.SnapshotRecord_Key{}
	rec := &wire.SnapshotRecord{Kind: kind}
	setRow := asRowVisitor(func(k *wire.KeyRow) bool {
		kind.Key = k
		set(at, rec)
		return true
	})
	for _, key := range slices.Sorted(maps.Keys(t.changed.keys)) {
		at = append(at[:1], key...)
		r := t.changed.keys[key]
		exists := r != row{}
		if !exists {
			r, exists = t.findRow(at[1:])
		}
		if exists {
			setRow(r)
		} else {
			m.Delete(at)
		}
	}
}

// marshalRecord returns the bytes of a wire.SnapshotRecord with w.proto(). A busy writer is stored again after each entry,
// so marshalRecord copies the encoded answers instead of decoding them and encoding them again.
func (w *writer) marshalRecord() []byte {
	const writerField, answersField, userField = 4, 4, 5 // of SnapshotRecord, and of KeyWriter
	const seqField, answerField = 1, 2                   // of KeyAnswered
	b, _ := proto.Marshal(&wire.KeyWriter{Id: w.id, Ack: w.ack, Used: w.used})
	var answered []byte
	for _, seq := range slices.Sorted(maps.Keys(w.answers)) {
		answered = protowire.AppendVarint(protowire.AppendTag(answered[:0], seqField, protowire.VarintType), seq)
		answered = appendField(answered, answerField, w.answers[seq].packed)
		b = appendField(b, answersField, answered)
	}
	if w.user != "" {
		b = appendField(b, userField, []byte(w.user))
	}
	return appendField(nil, writerField, b)
}

func appendField(b []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), value)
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
