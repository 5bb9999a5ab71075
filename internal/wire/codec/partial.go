package codec

import (
	"bytes"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/baton-cluster/baton/internal/wire"
)

// Partial is a stored value that was decoded by a type that does not know all of its fields. A struct that is taken from it,
// and stored in another place, lacks those fields.
type Partial struct {
	t       reflect.Type
	objects []partialObject
}

// partialObject is an object with unknown fields that are not null.
type partialObject struct {
	unknown string   // those fields, as a JSON object
	example string   // the name of one of them
	known   []string // the names of its other members
}

// FindPartial returns nil unless the codec is JSON, and data has a field that is not null and that T does not know.
func FindPartial[T any](c Codec, data []byte) *Partial {
	t := reflect.TypeFor[T]()
	if c != (JSON{}) || !describeType(t).hasFields {
		return nil
	}
	u, _ := findUnknownTo(t, data)
	if u == nil || u.example == "" {
		return nil
	}
	return &Partial{t, u.appendPartial(nil)}
}

// KeepsUnknown reports whether EncodeOver can keep a stored field in a T. It cannot, for example, in an any.
func KeepsUnknown[T any](c Codec) bool {
	return c == (JSON{}) && describeType(reflect.TypeFor[T]()).hasFields
}

func (u *unknown) appendPartial(objects []partialObject) []partialObject {
	if u == nil || u.example == "" {
		return objects
	}
	own := maps.Clone(u.fields)
	maps.DeleteFunc(own, func(_ string, field json.RawMessage) bool { return string(field) == "null" })
	if len(own) > 0 {
		objects = append(objects, partialObject{
			unknown: string(marshal(reflect.ValueOf(own))),
			example: slices.Min(slices.Collect(maps.Keys(own))),
			known:   slices.Collect(maps.Keys(split[map[string]json.RawMessage](u.known))),
		})
	}
	for _, name := range slices.Sorted(maps.Keys(u.members)) {
		objects = u.members[name].appendPartial(objects)
	}
	for _, e := range u.elements {
		objects = e.appendPartial(objects)
	}
	return objects
}

// Write is a value that a handler has stored or sent, and the value that it has replaced, if any.
type Write struct{ Former, Value []byte }

// CheckMoves fails with BAD_PAYLOAD if an object with unknown fields may have been moved without them: it is missing in
// present, which has replaced the partial value, and one of the writes has a new or changed object with most of its known
// fields. An object that was only removed is no error.
func (p *Partial) CheckMoves(present []byte, writes []Write, role, name string) error {
	remaining := map[string]int{}
	u, _ := findUnknownTo(p.t, present)
	for _, o := range u.appendPartial(nil) {
		remaining[o.unknown]++
	}
	var added []map[string]json.RawMessage
	for _, o := range p.objects {
		if remaining[o.unknown]--; remaining[o.unknown] >= 0 {
			continue
		}
		if added == nil {
			added = addedObjects(writes)
		}
		if slices.ContainsFunc(added, o.mayHaveBecome) {
			return wire.Errorf(wire.Code_BAD_PAYLOAD,
				"cannot move the %s of %q, or a part of it: that would lose the stored field %s, which %v does not declare. "+
					"Declare the field, or drop it: first set the key or the item to nil, with the type any",
				role, name, strconv.Quote(o.example), p.t)
		}
	}
	return nil
}

func (o partialObject) mayHaveBecome(other map[string]json.RawMessage) bool {
	shared := 0
	for _, name := range o.known {
		if other[name] != nil {
			shared++
		}
	}
	return 2*shared > len(o.known) || len(o.known)+len(other) == 0
}

// addedObjects returns the objects of the writes, at any depth, that the former values lack. The result is not nil.
func addedObjects(writes []Write) []map[string]json.RawMessage {
	added := []map[string]json.RawMessage{}
	for _, w := range writes {
		former := map[string]int{}
		eachObject(w.Former, func(o map[string]json.RawMessage) { former[string(marshal(reflect.ValueOf(o)))]++ })
		eachObject(w.Value, func(o map[string]json.RawMessage) {
			text := string(marshal(reflect.ValueOf(o)))
			if former[text]--; former[text] < 0 {
				added = append(added, o)
			}
		})
	}
	return added
}

func eachObject(text json.RawMessage, visit func(map[string]json.RawMessage)) {
	if !bytes.Contains(text, []byte("{")) {
		return
	}
	parts := split[[]json.RawMessage](text)
	if object := split[map[string]json.RawMessage](text); object != nil {
		visit(object)
		parts = slices.Collect(maps.Values(object))
	}
	for _, part := range parts {
		eachObject(part, visit)
	}
}
