package keyspace

import (
	"encoding/binary"
	"strconv"

	"github.com/baton-cluster/baton/internal/wire"
)

func (e *eval) runHGet(op *wire.KeyOp) *wire.KeyReply { return e.fieldValues(op, kindHash) }

// fieldValues returns the values of the fields that op names.
func (e *eval) fieldValues(op *wire.KeyOp, kind byte) *wire.KeyReply {
	find, ok := e.fieldLookup(op.GetKey(), kind, len(op.GetArgs()))
	if !ok {
		return badRequestReply(WrongType)
	}
	reply := &wire.KeyReply{Items: make([]*wire.KeyReply, len(op.GetArgs()))}
	for i, name := range op.GetArgs() {
		if value, ok := find(string(name)); ok {
			reply.Items[i] = e.valueReply(value)
		} else {
			reply.Items[i] = noneReply()
		}
	}
	return reply
}

// newItemsReply returns a reply with count empty items, and a copy of packed from which the caller slices
// their values. This avoids an allocation per item.
func (e *eval) newItemsReply(count int, packed string) (reply *wire.KeyReply, values []byte) {
	e.spendReply(count, len(packed))
	slab := make([]wire.KeyReply, count)
	reply = &wire.KeyReply{Items: make([]*wire.KeyReply, count)}
	for i := range slab {
		reply.Items[i] = &slab[i]
	}
	return reply, []byte(packed)
}

// cutBytes splits the first name or value from packed fields, which must be well-formed.
func cutBytes(packed []byte) (part, rest []byte) {
	end := 4 + binary.BigEndian.Uint32(packed)
	return packed[4:end:end], packed[end:]
}

func (e *eval) runHGetAll(op *wire.KeyOp) *wire.KeyReply {
	f := e.findKey(op.GetKey())
	if f.ok && f.kind != kindHash {
		return badRequestReply(WrongType)
	}
	reply, packed := e.newItemsReply(2*f.count, f.value)
	for _, item := range reply.GetItems() {
		item.Value, packed = cutBytes(packed)
	}
	return reply
}

// fieldLookup returns a function that looks up fields of the given key by name. ok is false if the key holds another
// type than kind. lookups is the number of calls that the caller expects to make, which decides whether an index is
// worth building. In a write, fieldLookup also opens the key for changes, as e.open.
func (e *eval) fieldLookup(key []byte, kind byte, lookups int) (find func(name string) (value string, ok bool), ok bool) {
	if e.write {
		d, ok := e.openEdit(key, kind)
		if ok {
			d.lookups += lookups
		}
		return d.getField, ok
	}
	f := e.findKey(key)
	if f.ok && f.kind != kind {
		return nil, false
	}
	d := e.finderFor(key, f)
	d.lookups += lookups
	return d.getField, true
}

// currentRecord returns the stored record of the key that was last passed to fieldLookup. Unlike findKey, it leaves the
// buffered changes of that key open.
func (e *eval) currentRecord(key []byte) *item {
	if e.open != nil {
		return &e.open.item
	}
	f := e.findKey(key)
	return &f.item
}

// comparedPerWork is the number of bytes that can be compared in one unit of work, which is about a nanosecond.
const comparedPerWork = 32

// findersMax bounds the finders that one query or write caches, because a finder's index takes several times the memory
// of the fields.
const findersMax = 8

// finderFor returns a finder, which looks up fields by name, for the value that findKey has returned for the key. The
// operations of one query or write share the finder and its index. Otherwise a transaction with a thousand reads of a
// large hash would stall the cluster.
func (e *eval) finderFor(key []byte, of found) *finder {
	e.spendWork(len(of.value) / comparedPerWork)
	if f := e.finders[string(key)]; f != nil && f.packed == of.value {
		return f
	}
	if e.finders == nil || len(e.finders) >= findersMax {
		e.finders = map[string]*finder{}
	}
	f := &finder{meter: &e.meter, packed: of.value, packedFields: of.count}
	e.finders[string(key)] = f
	return f
}

// finder finds values in packed fields. For many lookups it builds an index first, so that the cost
// of a large command is linear in its size.
type finder struct {
	meter        *meter
	packed       string
	packedFields int
	lookups      int // number of lookups, including announced future lookups
	index        map[string]string
	begins       []int32 // offset of each field; cached by fieldOffsets
}

func (d *finder) getField(name string) (value string, ok bool) {
	if d.lookups < 8 {
		d.meter.spendWork(d.packedFields*workField + len(d.packed)/comparedPerWork)
		for s := d.packed; s != ""; {
			var f field
			if f, s, _ = cutField(s); f.name == name {
				return f.value, true
			}
		}
		return "", false
	}
	if d.index == nil {
		d.meter.spendWork(d.packedFields*workIndex + len(d.packed)/hashedPerWork)
		d.index = make(map[string]string, d.packedFields)
		for s := d.packed; s != ""; {
			var f field
			f, s, _ = cutField(s)
			d.index[f.name] = f.value
		}
	}
	value, ok = d.index[name]
	return value, ok
}

// runHSet implements HSET, and returns the number of fields that it has added.
func (e *eval) runHSet(op *wire.KeyOp) *wire.KeyReply {
	args := op.GetArgs()
	if len(args) == 0 || len(args)%2 != 0 {
		return refusalReply(wire.Code_UNKNOWN_METHOD)
	}
	if op.GetFlags()&SetAbsent != 0 {
		if find, ok := e.fieldLookup(op.GetKey(), kindHash, 1); ok {
			if _, there := find(string(args[0])); there {
				return numberReply(0)
			}
		}
	}
	// The last value of a field that is named twice counts.
	given := make([]field, 0, len(args)/2)
	places := map[string]int{}
	for i := 0; i < len(args); i += 2 {
		name := string(args[i])
		if at, ok := places[name]; ok {
			given[at].value = string(args[i+1])
			continue
		}
		places[name] = len(given)
		given = append(given, field{name: name, value: string(args[i+1])})
	}
	return e.setFields(op, kindHash, given)
}

// setFields sets the given fields in the operation's key, which is a hash, a set or a sorted set according to kind. The
// names must be distinct. The reply is the number of fields that were added.
func (e *eval) setFields(op *wire.KeyOp, kind byte, given []field) *wire.KeyReply {
	find, ok := e.fieldLookup(op.GetKey(), kind, len(given))
	if !ok {
		return badRequestReply(WrongType)
	}
	omit := kind != kindHash || e.mayOmitWrite(e.currentRecord(op.GetKey())) // Redis, too, ignores a repeated SADD or ZADD
	fresh, grown := 0, 0
	var changed []field
	var there []bool // whether each changed field already has a value
	for _, g := range given {
		old, ok := find(g.name)
		switch {
		case !ok:
			fresh++
			grown += g.size()
		case old == g.value && omit:
			continue
		default:
			grown += len(g.value) - len(old)
		}
		e.spendWork(len(g.value))
		changed, there = append(changed, g), append(there, ok)
	}
	switch {
	case len(changed) == 0:
		return numberReply(0)
	case !e.write:
		return needsWriteReply()
	}
	if code := e.chargeGrowth(e.open, grown); code != wire.Code_OK {
		return refusalReply(code)
	}
	for i, c := range changed {
		e.open.setField(c, there[i])
	}
	return numberReply(int64(fresh))
}

// runHIncr adds to the number that a field holds; a missing field holds 0.
func (e *eval) runHIncr(op *wire.KeyOp) *wire.KeyReply {
	find, ok := e.fieldLookup(op.GetKey(), kindHash, 1)
	if !ok {
		return badRequestReply(WrongType)
	}
	name := string(firstArg(op))
	value, ok := find(name)
	if !ok {
		value = "0"
	}
	sum, refused := addToIntegerString(value, op.GetNumber())
	if refused != nil {
		return refused
	}
	set := &wire.KeyOp{Key: op.GetKey(), Args: [][]byte{[]byte(name), strconv.AppendInt(nil, sum, 10)}}
	if r := e.runHSet(set); r.GetCode() != wire.Code_OK {
		return r
	}
	return numberReply(sum)
}

func (e *eval) runHDel(op *wire.KeyOp) *wire.KeyReply { return e.deleteFields(op, kindHash) }

// deleteFields removes the fields that the operation's arguments name from a hash, a set or a sorted set. The reply is
// the number of fields that were removed.
func (e *eval) deleteFields(op *wire.KeyOp, kind byte) *wire.KeyReply {
	find, ok := e.fieldLookup(op.GetKey(), kind, len(op.GetArgs()))
	if !ok {
		return badRequestReply(WrongType)
	}
	removed := int64(0)
	for _, name := range op.GetArgs() {
		value, ok := find(string(name))
		if !ok {
			continue
		}
		if !e.write {
			return needsWriteReply()
		}
		e.open.removeField(field{name: string(name), value: value})
		removed++
	}
	return numberReply(removed)
}
