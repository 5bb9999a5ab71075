package keyspace

import (
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// edit buffers a write's changes to one hash, set, list or sorted set. They are stored when the
// write ends or another lookup needs the table; see finishEdit. Repacking the record for each
// change would let a transaction with a thousand changes to a large set stall the log for
// seconds.
type edit struct {
	found   // the key as stored in the table
	*finder // finds the stored fields
	// former holds the stored fields that the write has changed, by name. The value is the new field in packed form, or
	// "" if the field was removed.
	former map[string]string
	fresh  []field        // added fields
	places map[string]int // index in fresh of each added field that was not removed again
	size   int            // packed size of all fields
	fields int            // number of fields
	// charged is the bytes that the Redis budget counts for the key.
	charged uint64
	changed bool
}

// openEdit returns the open edit of a key, or starts a new edit. ok is false if the key holds another
// type.
func (e *eval) openEdit(key []byte, kind byte) (d *edit, ok bool) {
	if d = e.open; d != nil && d.key == string(key) && d.size > 0 {
		return d, d.kind == kind
	}
	f := e.findKey(key)
	if f.ok && f.kind != kind {
		return nil, false
	}
	d = &edit{
		found:  f,
		finder: e.finderFor(key, f),
		size:   len(f.value),
		fields: f.count,
		former: map[string]string{},
		places: map[string]int{},
	}
	if f.replaces {
		d.charged = chargedBytesOf(f.row.rec)
	}
	d.key, d.kind = string(key), kind
	e.open = d
	return d, true
}

// finishEdit stores the buffered changes in e.open, if there are any, as the key's new record, and clears e.open. It
// deletes the key if no field is left.
func (e *eval) finishEdit() {
	d := e.open
	e.open = nil
	switch {
	case d == nil || !d.changed:
	case d.size > 0:
		d.sortChangedMembers()
		i := d.item
		i.value, i.count = d.repackChangedFields()+joinFields(d.fresh), d.fields
		e.storeItem(i, d.found)
	case d.replaces:
		e.deleteRow(d.row)
		e.t.emitEvent(Event{Kind: Deleted, Key: d.key})
	default: // the write has created the key, too
		e.removed = append(e.removed, hashKey([]byte(d.key)))
		e.t.emitEvent(Event{Kind: Deleted, Key: d.key})
	}
}

func (d *edit) getField(name string) (value string, ok bool) {
	if i, ok := d.places[name]; ok {
		return d.fresh[i].value, true
	}
	if packed, ok := d.former[name]; ok {
		f, _, ok := cutField(packed)
		return f.value, ok
	}
	return d.finder.getField(name)
}

// setField sets a field. exists must be true if the field already has a value.
func (d *edit) setField(f field, exists bool) {
	i, ok := d.places[f.name]
	switch {
	case ok:
		d.fresh[i] = f
	case exists:
		d.former[f.name] = joinFields([]field{f})
	default:
		d.places[f.name] = len(d.fresh)
		d.fresh = append(d.fresh, f)
		d.fields++
	}
}

// removeField removes a field, which must exist with this value.
func (d *edit) removeField(f field) {
	if i, ok := d.places[f.name]; ok {
		d.fresh[i].gone = true
		delete(d.places, f.name)
	} else {
		d.former[f.name] = ""
	}
	d.fields--
	d.size -= f.size()
	d.charged -= uint64(f.size())
	d.changed = true
}

// chargeGrowth accounts for a growth of the edited key's fields by n bytes, which may be negative. If the key would
// exceed a size limit, the Redis budget or a quota, chargeGrowth changes nothing and returns the error code.
func (e *eval) chargeGrowth(d *edit, n int) wire.Code {
	if code := checkSize([]byte(d.key), d.size+n); code != wire.Code_OK {
		return code
	}
	needs := uint64(atKey + len(d.key) + d.size + n + overhead)
	grown := int64(needs - d.charged)
	former := uint64(0) // the bytes that the table counts until the edit ends
	if d.replaces {
		former = chargedBytesOf(d.row.rec)
	}
	if grown > 0 && (grown > e.spare || e.t.wouldExceedQuota(d.key, int64(needs-former))) {
		return wire.Code_BUDGET_EXCEEDED
	}
	e.spare -= grown
	d.size, d.charged, d.changed = d.size+n, needs, true
	return wire.Code_OK
}

// repackChangedFields returns the key's stored fields in packed form, with the replacements and removals in d.former
// applied. It does not include the added fields.
func (d *edit) repackChangedFields() string {
	packed, by := d.packed, d.former
	if len(by) == 0 {
		return packed
	}
	d.meter.spendWork(len(packed) + d.packedFields*workIndex/4)
	var b strings.Builder
	b.Grow(len(packed))
	done := 0 // bytes of packed that are copied or replaced
	for at := 0; at < len(packed); {
		f, rest, _ := cutField(packed[at:])
		end := len(packed) - len(rest)
		if other, ok := by[f.name]; ok {
			b.WriteString(packed[done:at])
			b.WriteString(other)
			done = end
		}
		at = end
	}
	b.WriteString(packed[done:])
	return b.String()
}
