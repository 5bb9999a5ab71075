package codec

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
)

// EncodeStored is Encode for a value that is stored, and later decoded as a T. With the codec JSON, it also fails if
// the value would come back changed (P2).
func EncodeStored[T any](c Codec, v T, role, name string) ([]byte, error) {
	return encodeAs(c, v, reflect.TypeFor[T](), role, name)
}

// EncodeStoredAny is EncodeStored for a caller that does not know the reader's type. It assumes the type that v has.
func EncodeStoredAny(c Codec, v any, role, name string) ([]byte, error) {
	return encodeAs(c, v, reflect.TypeOf(v), role, name)
}

func encodeAs(c Codec, v any, t reflect.Type, role, name string) ([]byte, error) {
	data, err := Encode(c, v, role, name)
	if err != nil || c != (JSON{}) || v == nil {
		return data, err
	}
	info := describeType(t)
	mayChange := info.needsCheck || hasReplacement(data) || info.hasOddOffset != nil && info.hasOddOffset(reflect.ValueOf(v))
	if !mayChange {
		return data, nil
	}
	if p := checkDecoding(data, v, t); p != nil {
		return nil, p.refuse(role, name)
	}
	return data, nil
}

// problem is the reason why a part of a value cannot be stored.
type problem struct {
	path string // such as ".Items[2]"
	text string // continues a sentence that begins with the path
}

// under adds a step to the start of the path. p may be nil.
func (p *problem) under(format string, step any) *problem {
	if p != nil {
		p.path = fmt.Sprintf(format, step) + p.path
	}
	return p
}

func (p *problem) refuse(role, name string) error {
	subject := cmp.Or(strings.TrimPrefix(p.path, "."), "it")
	return wire.Errorf(wire.Code_BAD_PAYLOAD, "cannot store the %s of %q: %s %s", role, name, subject, p.text)
}

// checkDecoding decodes data as the type t, and compares the result with v.
func checkDecoding(data []byte, v any, t reflect.Type) *problem {
	original := reflect.New(t).Elem()
	if v != nil {
		original.Set(reflect.ValueOf(v))
	}
	return comparison{}.decodeAndCompare(original, data)
}

// comparison compares a value with what its JSON decodes to. It ignores what JSON is not meant to keep: unexported
// fields beside exported ones, the difference between nil and empty, and the type of the value in an interface.
type comparison struct {
	isInInterface bool // the reader gets each number as a float64
	keepsNumbers  bool // a type that decodes itself has read all numbers exactly, also those in interfaces
	// visited has the pointers that were followed inside a type that encodes itself, where they may form a cycle.
	visited map[any]bool
}

const (
	notUTF8      = "is not UTF-8: use a []byte"
	mayNotBeUTF8 = "encodes itself with a U+FFFD that may stand for a byte that is not UTF-8: remove it, or use a type without its own encoding"
	rounded      = "would be rounded, because a number in an interface comes back as a float64: use a field of the number's type, or a string"
	shifted      = "would come back as another instant, because JSON drops the seconds of its zone's offset: convert it with UTC()"
	different    = "would come back changed: give each field its own name in JSON, and name a field that has MarshalJSON instead of embedding it"
)

func (c comparison) decodeAndCompare(original reflect.Value, data []byte) *problem {
	back := reflect.New(original.Type())
	d := json.NewDecoder(bytes.NewReader(data))
	if c.keepsNumbers {
		d.UseNumber()
	}
	if err := d.Decode(back.Interface()); err != nil {
		const advice = "use a concrete type that JSON can decode, and a pointer where MarshalJSON needs one, as in *big.Int"
		return &problem{text: fmt.Sprintf("could not be read again (%v): %s", err, advice)}
	}
	return c.compare(original, back.Elem())
}

func (c comparison) compare(original, back reflect.Value) *problem {
	t := original.Type()
	if t == timeType && original.CanInterface() {
		if isOtherInstant(original, back) {
			return &problem{text: shifted}
		}
		return nil
	}
	if original.CanInterface() && (encodesItself(t) || t == reflect.TypeFor[json.Number]()) && !hasPromotedEncoding(original) {
		return c.compareOwnEncoding(original, back)
	}
	return c.compareByKind(original, back)
}

// compareOwnEncoding compares values of a type that encodes or decodes itself.
func (c comparison) compareOwnEncoding(original, back reflect.Value) *problem {
	if reflect.DeepEqual(original.Interface(), back.Interface()) {
		return nil
	}
	t, text := original.Type(), marshal(original)
	isSame := isSameJSON(text, marshal(back))
	if marshalsItself(t) || t == reflect.TypeFor[json.Number]() {
		if p := checkReplacements(text, original, back); p != nil || isSame {
			return p
		}
	} else if isSame { // encoding/json has written the fields, and may have lost some
		c.keepsNumbers = true
		return c.compareByKind(original, back)
	}
	if c.visited == nil {
		c.visited = map[any]bool{}
	}
	p := c.compareByKind(original, back) // the encoding may differ from call to call
	if p != nil && (p.text == different || p.path == "" && p.text != notUTF8) {
		const advice = "use no omitempty on a field with a default, and keep large numbers out of interfaces"
		p.text = fmt.Sprintf("would come back changed: let %v decode what it encodes, %s", t, advice)
	}
	return p
}

func (c comparison) compareByKind(original, back reflect.Value) *problem {
	switch original.Kind() {
	case reflect.Pointer:
		if original.IsNil() && back.IsNil() {
			return nil
		}
		if c.visited != nil && original.CanInterface() {
			pair := [2]any{original.Interface(), back.Interface()}
			if c.visited[pair] {
				return nil
			}
			c.visited[pair] = true
		}
		return c.compare(dereference(original), dereference(back))
	case reflect.Interface:
		return c.compareInterfaces(original, back)
	case reflect.Struct:
		if isOpaque(original.Type()) && !original.IsZero() {
			return &problem{text: fmt.Sprintf("is a %v, which has no exported fields: export them, or use another type", original.Type())}
		}
		return c.compareFields(original, back)
	case reflect.Map:
		return c.compareMaps(original, back)
	case reflect.Slice, reflect.Array:
		if original.Len() != back.Len() {
			return &problem{text: different}
		}
		if original.Type() == reflect.TypeFor[[]byte]() && bytes.Equal(original.Bytes(), back.Bytes()) {
			return nil
		}
		for i := range original.Len() {
			if p := c.compare(original.Index(i), back.Index(i)); p != nil {
				return p.under("[%d]", i)
			}
		}
		return nil
	}
	switch {
	case c.isInInterface && isLargeInteger(original):
		return &problem{text: rounded}
	case original.Kind() == reflect.String && !utf8.ValidString(original.String()):
		return &problem{text: notUTF8}
	case !original.Comparable() || !original.Equal(back):
		return &problem{text: different}
	}
	return nil
}

// compareInterfaces converts what has come back, such as a map for a struct, to the original's type before it compares.
func (c comparison) compareInterfaces(original, back reflect.Value) *problem {
	c.isInInterface = !c.keepsNumbers
	switch {
	case original.IsNil() && back.IsNil():
		return nil
	case original.IsNil() && back.CanInterface() && string(marshal(back)) == "null": // such as a nil pointer from a type's own decoder
		return nil
	case original.IsNil():
		return &problem{text: different}
	case c.isInInterface && isLargeInteger(original.Elem()) && !encodesItself(original.Elem().Type()):
		return &problem{text: rounded}
	case !back.IsNil() && back.Elem().Type() == original.Elem().Type():
		return c.compare(original.Elem(), back.Elem())
	}
	return c.decodeAndCompare(original.Elem(), marshal(back))
}

func (c comparison) compareFields(original, back reflect.Value) *problem {
	for i := range original.NumField() {
		f := original.Type().Field(i)
		name, isInlined := nameField(f)
		a, b := original.Field(i), back.Field(i)
		var p *problem
		switch {
		case isInlined && a.Kind() == reflect.Pointer && a.IsNil():
		case isInlined && !(f.IsExported() && encodesItself(dereference(a).Type())):
			p = c.compareFields(dereference(a), dereference(b))
		case isInlined || name != "":
			field := c
			field.isInInterface = c.isInInterface && !strings.Contains(f.Tag.Get("json"), ",string")
			p = field.compare(a, b)
		}
		if p != nil {
			return p.under(".%s", f.Name)
		}
	}
	return nil
}

func (c comparison) compareMaps(original, back reflect.Value) *problem {
	if original.Len() > 0 && hasIndirectKeys(original.Type()) {
		return &problem{text: "has interfaces or pointers as keys, which would not come back: use strings or integers"}
	}
	type entry struct{ key, value reflect.Value }
	entries := make(map[string]entry, back.Len())
	for key, value := range back.Seq2() {
		entries[formatKey(key)] = entry{key, value}
	}
	for key, value := range original.Seq2() {
		name := formatKey(key)
		if !utf8.ValidString(name) {
			return &problem{text: "has a key that is not UTF-8: encode the key, for example in hexadecimal"}
		}
		e, ok := entries[name]
		if !ok {
			return &problem{text: fmt.Sprintf("would lose the key %q: use keys that decode to what they were", name)}
		}
		if isOtherInstant(key, e.key) {
			return &problem{text: "has a key that " + shifted}
		}
		if p := c.compare(value, e.value); p != nil {
			return p.under("[%q]", name)
		}
	}
	return nil
}

func formatKey(key reflect.Value) string {
	if key.Kind() == reflect.String {
		return key.String()
	}
	if m, ok := reflect.TypeAssert[encoding.TextMarshaler](key); ok {
		text, _ := m.MarshalText() // the map has been encoded before
		return string(text)
	}
	return string(marshal(key))
}

// dereference returns what a pointer points to, or the zero value for nil. It returns other values as they are.
func dereference(v reflect.Value) reflect.Value {
	switch {
	case v.Kind() != reflect.Pointer:
		return v
	case v.IsNil():
		return reflect.Zero(v.Type().Elem())
	}
	return v.Elem()
}

// isLargeInteger reports whether v is an integer beyond the range in which a float64 has all integers.
func isLargeInteger(v reflect.Value) bool {
	const limit = 1 << 53
	return v.CanInt() && (v.Int() > limit || v.Int() < -limit) || v.CanUint() && v.Uint() > limit
}

// hasPromotedEncoding reports whether a struct is encoded as one of its embedded fields alone. That happens to a struct
// that embeds a time.Time.
func hasPromotedEncoding(v reflect.Value) bool {
	if v.Kind() != reflect.Struct {
		return false
	}
	for f, field := range v.Fields() {
		if f.Anonymous && f.IsExported() && encodesItself(dereference(field).Type()) && bytes.Equal(marshal(field), marshal(v)) {
			return true
		}
	}
	return false
}

// marshal encodes v, also if its methods have pointer receivers. It returns nil after an error.
func marshal(v reflect.Value) []byte {
	data, _ := json.Marshal(pointerToCopy(v).Interface())
	return data
}

func pointerToCopy(v reflect.Value) reflect.Value {
	p := reflect.New(v.Type())
	p.Elem().Set(v)
	return p
}

// isSameJSON reports whether two texts differ at most in the order of members and in the notation of values.
func isSameJSON(a, b []byte) bool {
	if a == nil || b == nil {
		return false
	}
	return bytes.Equal(a, b) || reflect.DeepEqual(parseExactly(a), parseExactly(b))
}

// parseExactly decodes valid JSON without rounding its numbers to a float64.
func parseExactly(text []byte) (tree any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	_ = d.Decode(&tree)
	return normalizeNumbers(tree)
}

func normalizeNumbers(tree any) any {
	switch tree := tree.(type) {
	case json.Number:
		if n, _, err := big.ParseFloat(string(tree), 10, 1024, big.ToNearestEven); err == nil {
			return json.Number(n.Text('p', 0))
		}
	case []any:
		for i, v := range tree {
			tree[i] = normalizeNumbers(v)
		}
	case map[string]any:
		for name, v := range tree {
			tree[name] = normalizeNumbers(v)
		}
	}
	return tree
}
