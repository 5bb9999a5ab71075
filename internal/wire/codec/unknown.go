package codec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// EncodeOver is EncodeStored for a value that replaces a stored one. With the codec JSON, the result keeps the stored
// fields that T does not know, because another build of the application may have written them:
//
//   - An unknown field stays in the object with the same path of field names and map keys.
//   - An element of a slice has no name, so it keeps its unknown fields if it is unchanged, at whatever index.
//   - If that leaves an unknown field without a place, EncodeOver fails with BAD_PAYLOAD.
//
// readStored returns the stored value, or nil if there is none. It is called only if T can have unknown fields.
func EncodeOver[T any](c Codec, v T, readStored func() ([]byte, error), role, name string) ([]byte, error) {
	t := reflect.TypeFor[T]()
	data, err := EncodeStored(c, v, role, name)
	if err != nil || c != (JSON{}) || !describeType(t).hasFields {
		return data, err
	}
	stored, err := readStored()
	if err != nil {
		return nil, err
	}
	if describeType(t).shape.knowsAll(stored) {
		return data, nil
	}
	data, p := keepUnknown(stored, data, v, t)
	if p != nil {
		p.text += ". Declare the stored fields in the type, or drop them: delete the value before you set it, or set it in an upgrade hook"
		return nil, p.refuse(role, name)
	}
	return data, nil
}

// keepUnknown returns data, which is the encoding of v, with the fields of stored that the type t does not know.
func keepUnknown(stored, data []byte, v any, t reflect.Type) ([]byte, *problem) {
	former := reflect.New(t)
	if err := json.Unmarshal(stored, former.Interface()); err != nil {
		return nil, &problem{text: fmt.Sprintf("would replace a value that its type cannot read (%v)", err)}
	}
	known, err := json.Marshal(former.Elem().Interface())
	if err != nil {
		return nil, &problem{text: fmt.Sprintf("would replace a value that its type cannot write (%v)", err)}
	}
	u := findUnknown(stored, known, describeType(t).shape)
	if u == nil {
		return data, nil
	}
	data, p := u.addTo(data)
	if p == nil && checkDecoding(data, v, t) != nil { // an UnmarshalJSON may read a field that is never written
		p = &problem{text: fmt.Sprintf("would come back changed beside the stored field %q", u.example)}
	}
	return data, p
}

// unknown holds the unknown fields in a stored object or array.
type unknown struct {
	stored  json.RawMessage
	known   json.RawMessage // stored, after the type has decoded and encoded it
	example string          // the name of one unknown field, at any depth

	fields  map[string]json.RawMessage // of an object: its own unknown fields
	members map[string]*unknown        // of an object: the known members that contain unknown fields
	// elements has all elements of an array, also those without unknown fields.
	elements []*unknown
}

// findUnknown returns what stored has and known lacks, or nil if there is nothing.
func findUnknown(stored, known json.RawMessage, s *shape) *unknown {
	if bytes.Equal(stored, known) || s.knowsAll(stored) {
		return nil
	}
	u := &unknown{stored: stored, known: known}
	if object := split[map[string]json.RawMessage](stored); object != nil {
		u.findInObject(object, s)
	} else {
		u.findInArray(split[[]json.RawMessage](stored), orZero(s.elem))
	}
	if !u.hasFields() {
		return nil
	}
	return u
}

func (u *unknown) findInObject(stored map[string]json.RawMessage, s *shape) {
	known := split[map[string]json.RawMessage](u.known)
	if known == nil && string(u.known) != "null" && u.known != nil {
		return // the type has converted the object to another form
	}
	u.fields = map[string]json.RawMessage{}
	u.members = map[string]*unknown{}
	for _, storedName := range slices.Sorted(maps.Keys(stored)) {
		name := storedName
		if known[name] == nil && s.member([]byte(name)) == nil {
			// encoding/json also matches a field whose name differs in case.
			for _, other := range slices.Concat(slices.Collect(maps.Keys(known)), slices.Collect(maps.Keys(s.fields))) {
				if strings.EqualFold(other, storedName) && stored[other] == nil {
					name = other
				}
			}
		}
		member := s.member([]byte(name))
		if known[name] == nil && member == nil {
			u.fields[name] = stored[name]
			u.example = name
		} else if inner := findUnknown(stored[storedName], known[name], orZero(member)); inner != nil {
			u.members[name] = inner
			u.example = inner.example
		}
	}
}

func (u *unknown) findInArray(stored []json.RawMessage, elem *shape) {
	known := split[[]json.RawMessage](u.known)
	var elements []*unknown
	for i := range min(len(stored), len(known)) {
		inner := findUnknown(stored[i], known[i], elem)
		if inner == nil {
			inner = &unknown{stored: known[i], known: known[i]}
		} else {
			u.example = inner.example
		}
		elements = append(elements, inner)
	}
	if slices.ContainsFunc(elements, (*unknown).hasFields) {
		u.elements = elements
	}
}

func (u *unknown) hasFields() bool { return len(u.fields)+len(u.members)+len(u.elements) > 0 }

// addTo adds the unknown fields to the new value of their object or array, which is nil if omitempty or omitzero has
// left it out, or if it was removed.
func (u *unknown) addTo(value json.RawMessage) (json.RawMessage, *problem) {
	if bytes.Equal(value, u.known) {
		return u.stored, nil
	}
	if u.elements != nil {
		return u.addToArray(split[[]json.RawMessage](value))
	}
	object := split[map[string]json.RawMessage](value)
	if object == nil {
		return nil, &problem{text: fmt.Sprintf("would be removed with the unknown field %q", u.example)}
	}
	for name, field := range u.fields {
		if object[name] == nil {
			object[name] = field
		}
	}
	for _, name := range slices.Sorted(maps.Keys(u.members)) {
		member, p := u.members[name].addTo(object[name])
		if p != nil {
			return nil, p.under(".%s", name)
		}
		object[name] = member
	}
	return marshal(reflect.ValueOf(object)), nil
}

// addToArray finds the former elements by their known fields. Equal elements keep their order.
func (u *unknown) addToArray(array []json.RawMessage) (json.RawMessage, *problem) {
	indexes := map[string][]int{}
	for i, element := range array {
		indexes[string(element)] = append(indexes[string(element)], i)
	}
	needed := map[string]int{}
	for _, e := range u.elements {
		needed[string(e.known)]++
	}
	for i, e := range u.elements {
		if e.hasFields() && len(indexes[string(e.known)]) < needed[string(e.known)] {
			p := &problem{text: fmt.Sprintf("was changed or removed, and would lose the unknown field %q", e.example)}
			return nil, p.under("[%d]", i)
		}
	}
	for _, e := range u.elements {
		if free := indexes[string(e.known)]; len(free) > 0 {
			array[free[0]] = e.stored
			indexes[string(e.known)] = free[1:]
		}
	}
	return marshal(reflect.ValueOf(array)), nil
}

// split returns the members of an object or the elements of an array, or nil if the text is something else.
func split[Parts any](text json.RawMessage) (parts Parts) {
	_ = json.Unmarshal(text, &parts)
	return parts
}
