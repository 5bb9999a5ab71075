package codec

import (
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// shape describes the members of JSON objects that a Go type is sure to know. A type that encodes itself has the zero
// shape, and so has a scalar.
type shape struct {
	fields map[string]*shape // of a struct, by their names in JSON
	elem   *shape            // of a map, a slice or an array
}

// member returns the shape of an object's member, or nil if the type may not know that member.
func (s *shape) member(name []byte) *shape {
	if s.elem != nil {
		return s.elem
	}
	return s.fields[string(name)]
}

// knowsAll reports whether the type is sure to know each member of each object in a JSON text. It decodes nothing.
func (s *shape) knowsAll(text []byte) bool {
	open := make([]*shape, 0, 16) // the objects and arrays around the position
	var lastString []byte
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			start := i + 1
			for i++; i < len(text) && text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
			lastString = text[start:min(i, len(text))]
		case c == '{' || c == '[':
			open = append(open, s)
			s = orZero(s.elem)
		case len(open) == 0:
		case c == '}' || c == ']':
			s = open[len(open)-1]
			open = open[:len(open)-1]
		case c == ':':
			if s = open[len(open)-1].member(lastString); s == nil {
				return false
			}
		}
	}
	return true
}

var zeroShape shape

func orZero(s *shape) *shape {
	if s == nil {
		return &zeroShape
	}
	return s
}

// typeInfo says which work the values of a type can do without. It never decides that a value is refused.
type typeInfo struct {
	shape *shape
	// needsCheck is false if each value whose strings are UTF-8, and whose times have ordinary offsets, comes back from JSON
	// as it was.
	needsCheck bool
	// hasOddOffset is nil if the type has no times, or if needsCheck is set.
	hasOddOffset offsetTest
	// hasFields is false if decoding cannot skip a member of an object, as with a map of numbers.
	hasFields bool
}

var typeInfos sync.Map // from reflect.Type to *typeInfo

func describeType(t reflect.Type) *typeInfo {
	if info, ok := typeInfos.Load(t); ok {
		return info.(*typeInfo)
	}
	b := shapeBuilder{shapes: map[reflect.Type]*shape{}}
	b.info.shape = b.build(t)
	if !b.info.needsCheck {
		b.info.hasOddOffset = newOffsetTest(t)
	}
	typeInfos.Store(t, &b.info)
	return &b.info
}

type shapeBuilder struct {
	info   typeInfo
	shapes map[reflect.Type]*shape
	outer  []reflect.Type // the types that contain the one that is being built
}

func (b *shapeBuilder) build(t reflect.Type) *shape {
	if t.Kind() == reflect.Pointer && t.Name() == "" {
		return b.build(t.Elem())
	}
	if slices.Contains(b.outer, t) {
		b.info.needsCheck = true // a value may be nested more deeply than encoding/json decodes
	}
	if s := b.shapes[t]; s != nil {
		return s
	}
	s := &shape{}
	b.shapes[t] = s
	b.outer = append(b.outer, t)
	defer func() { b.outer = b.outer[:len(b.outer)-1] }()
	switch kind := t.Kind(); {
	case t == timeType:
	case t == reflect.TypeFor[json.RawMessage]():
		s.elem = s
	case kind == reflect.Interface:
		s.elem = s
		b.info.needsCheck = true
	case encodesItself(t) || kind == reflect.Pointer:
		b.info.needsCheck = true
		b.info.hasFields = true
	case kind == reflect.Map || kind == reflect.Slice || kind == reflect.Array:
		s.elem = b.build(t.Elem())
		if kind == reflect.Map && (encodesItself(t.Key()) || hasIndirectKeys(t)) {
			b.info.needsCheck = true
		}
	case kind == reflect.Struct:
		b.info.hasFields = true
		s.fields = map[string]*shape{}
		if !b.addFields(s, t) || isOpaque(t) {
			s.fields = nil
			b.info.needsCheck = true
		}
	}
	return s
}

// addFields adds the fields of a struct to s. It returns false if encoding/json may leave out one of them, as it does if
// two have the same name.
func (b *shapeBuilder) addFields(s *shape, t reflect.Type) bool {
	for f := range t.Fields() {
		name, isInlined := nameField(f)
		switch {
		case strings.Contains(f.Tag.Get("json"), ",embed"), strings.ContainsAny(name, "'\"`\\"): // a quote ends a name
			return false
		case isInlined:
			if f.Type.Kind() == reflect.Pointer || encodesItself(f.Type) || !b.addFields(s, f.Type) {
				return false
			}
		case s.fields[name] != nil:
			return false
		case name != "":
			s.fields[name] = b.build(f.Type)
		}
	}
	return true
}

// nameField returns a field's name in JSON, or "" if JSON has no member for the field. isInlined is set for an embedded
// struct whose fields count as those of the outer struct.
func nameField(f reflect.StructField) (name string, isInlined bool) {
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	embedsStruct := f.Anonymous && t.Kind() == reflect.Struct
	tag := f.Tag.Get("json")
	name, _, _ = strings.Cut(tag, ",")
	switch {
	case tag == "-" || !f.IsExported() && !embedsStruct:
		return "", false
	case name != "":
		return name, false
	case embedsStruct:
		return "", true
	}
	return f.Name, false
}

// hasIndirectKeys reports whether the keys of a map type are interfaces or pointers.
func hasIndirectKeys(t reflect.Type) bool {
	return t.Key().Kind() == reflect.Interface || t.Key().Kind() == reflect.Pointer
}

// isOpaque reports whether a struct has fields, and exports none of them.
func isOpaque(t reflect.Type) bool {
	for f := range t.Fields() {
		if _, isInlined := nameField(f); f.IsExported() || isInlined && (f.Type.Kind() == reflect.Pointer || !isOpaque(f.Type)) {
			return false
		}
	}
	return t.NumField() > 0
}

var (
	marshalers = []reflect.Type{
		reflect.TypeFor[json.Marshaler](),
		reflect.TypeFor[jsonv2.MarshalerTo](),
		reflect.TypeFor[encoding.TextAppender](),
		reflect.TypeFor[encoding.TextMarshaler](),
	}
	unmarshalers = []reflect.Type{
		reflect.TypeFor[json.Unmarshaler](),
		reflect.TypeFor[jsonv2.UnmarshalerFrom](),
		reflect.TypeFor[encoding.TextUnmarshaler](),
	}
)

// encodesItself reports whether encoding/json calls a method of the type, in either direction.
func encodesItself(t reflect.Type) bool {
	return marshalsItself(t) || slices.ContainsFunc(unmarshalers, reflect.PointerTo(t).Implements)
}

// marshalsItself reports whether encoding/json calls a method of the type to write it.
func marshalsItself(t reflect.Type) bool {
	return slices.ContainsFunc(marshalers, reflect.PointerTo(t).Implements)
}
