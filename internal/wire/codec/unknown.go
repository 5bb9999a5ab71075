package codec

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
)

// EncodeOver is EncodeStored for a value that replaces a stored one. With the codec JSON, the result keeps the stored
// fields that T does not know, because another build of the application may have written them:
//
//   - An unknown field stays in the object with the same path of field names and map keys, and is removed with it.
//   - An element of a slice has no name, so it keeps its unknown fields if it is unchanged, at whatever index.
//   - EncodeOver fails with BAD_PAYLOAD if it cannot tell what has become of an element, unless the element's unknown
//     fields are null.
//
// readStored returns the stored value, or nil if there is none. It is called only if T can have unknown fields.
func EncodeOver[T any](c Codec, v T, readStored func() ([]byte, error), role, name string) ([]byte, error) {
	return EncodeOverAs(c, v, reflect.TypeFor[T](), readStored, role, name)
}

// EncodeOverAs is EncodeOver for a value that is later decoded as the type t, which may be nil if v is.
func EncodeOverAs(c Codec, v any, t reflect.Type, readStored func() ([]byte, error), role, name string) ([]byte, error) {
	data, err := encodeAs(c, v, t, role, name)
	if err != nil || c != (JSON{}) || t == nil || !describeType(t).hasFields {
		return data, err
	}
	stored, err := readStored()
	if err != nil {
		return nil, err
	}
	u, p := findUnknownTo(t, stored)
	if u != nil {
		data, p = u.addTo(data)
		if p == nil && checkDecoding(data, v, t) != nil {
			p = &problem{text: "would come back changed, because an UnmarshalJSON reads a stored field that is never written"}
		}
	}
	if p != nil {
		p.text += ". Declare the stored fields in the type, or drop them: first set the key or the item to nil, with the type any"
		return nil, p.refuse(role, name)
	}
	return data, nil
}

// DecodeAll is Decode for a reader that must not overlook a part of the value, as it would after a field was renamed.
// It also fails like CheckFields.
func DecodeAll[T any](c Codec, data []byte, role, name string) (T, error) {
	if err := CheckFields(c, data, reflect.TypeFor[T](), role, name); err != nil {
		return *new(T), err
	}
	return Decode[T](c, data, role, name)
}

// CheckFields fails with BAD_PAYLOAD if the codec is JSON, and data has a field that is not null and that the type t
// does not know. It accepts data that does not decode at all.
func CheckFields(c Codec, data []byte, t reflect.Type, role, name string) error {
	if c != (JSON{}) {
		return nil
	}
	if u, _ := findUnknownTo(t, data); u != nil && u.example != "" {
		return wire.Errorf(wire.Code_BAD_PAYLOAD,
			"cannot decode the %s of %q: it has the field %s, which %v does not declare", role, name, u.example, t)
	}
	return nil
}

// unknown holds the unknown fields in a stored object or array.
type unknown struct {
	stored json.RawMessage
	known  json.RawMessage // stored, after the type has decoded and encoded it
	// example is the quoted name of one unknown field that is not null, at any depth. It is "" if all are null.
	example string

	fields  map[string]json.RawMessage // of an object: its own unknown fields
	members map[string]*unknown        // of an object: the known members that contain unknown fields
	// elements has all elements of an array, also those without unknown fields.
	elements []*unknown
}

// findUnknownTo returns the fields of stored that the type t does not know, or nil if there are none.
func findUnknownTo(t reflect.Type, stored []byte) (*unknown, *problem) {
	s := describeType(t).shape
	if s.knowsAll(stored) {
		return nil, nil
	}
	former := reflect.New(t)
	if err := json.Unmarshal(stored, former.Interface()); err != nil {
		return nil, &problem{text: fmt.Sprintf("would replace a value that its type cannot read (%v)", err)}
	}
	known, err := json.Marshal(former.Elem().Interface())
	if err != nil {
		return nil, &problem{text: fmt.Sprintf("would replace a value that its type cannot write (%v)", err)}
	}
	return findUnknown(stored, known, s), nil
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
			if string(stored[name]) != "null" { // to a pointer, even false and 0 differ from a missing field
				u.example = strconv.Quote(name)
			}
		} else if inner := findUnknown(stored[storedName], known[name], orZero(member)); inner != nil {
			u.members[name] = inner
			u.example = cmp.Or(u.example, inner.example)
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
			u.example = cmp.Or(u.example, inner.example)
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
	if array := split[[]json.RawMessage](value); u.elements != nil && array != nil {
		return u.addToArray(array)
	}
	object := split[map[string]json.RawMessage](value)
	if object == nil {
		return value, nil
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
		if member != nil {
			object[name] = member
		}
	}
	return marshal(reflect.ValueOf(object)), nil
}

// addToArray finds the former elements by their known fields. Equal elements keep their order. A missing element was
// removed for certain only if the array has no new one, which it could have become.
func (u *unknown) addToArray(array []json.RawMessage) (json.RawMessage, *problem) {
	missing := map[string][]*unknown{}
	differ := map[string]bool{} // the elements with these known fields differ in their unknown ones
	for _, e := range u.elements {
		key := string(e.known)
		missing[key] = append(missing[key], e)
		differ[key] = differ[key] || !bytes.Equal(e.stored, missing[key][0].stored)
	}
	found := map[string]bool{}
	hasNew := false
	for i, element := range array {
		key := string(element)
		if len(missing[key]) == 0 {
			hasNew = true
			continue
		}
		array[i] = missing[key][0].stored
		missing[key] = missing[key][1:]
		found[key] = true
	}
	for i, e := range u.elements {
		isConfusable := found[string(e.known)] && differ[string(e.known)]
		if e.example != "" && len(missing[string(e.known)]) > 0 && (hasNew || isConfusable) {
			p := &problem{text: "may have been changed or confused with an equal element, and would lose the unknown field " + e.example}
			return nil, p.under("[%d]", i)
		}
	}
	return marshal(reflect.ValueOf(array)), nil
}

// split returns the members of an object or the elements of an array, or nil if the text is something else.
func split[Parts any](text json.RawMessage) (parts Parts) {
	_ = json.Unmarshal(text, &parts)
	return parts
}
