package codec

import (
	"bytes"
	"encoding"
	"reflect"
	"unicode/utf8"
)

const replacement = string(utf8.RuneError)

// hasReplacement reports whether JSON has a U+FFFD. encoding/json writes one for each byte that is not UTF-8, and a real
// one looks the same.
func hasReplacement(data []byte) bool { return bytes.Contains(data, []byte(replacement)) }

// checkReplacements reports a problem unless each U+FFFD in data is a real one. data is the JSON of original, and back is
// what it decodes to. It is for types with their own encoding, so it also looks at unexported fields.
func checkReplacements(data []byte, original, back reflect.Value) *problem {
	if m, ok := reflect.TypeAssert[encoding.TextMarshaler](pointerToCopy(original)); ok {
		if text, _ := m.MarshalText(); !utf8.Valid(text) {
			return &problem{text: notUTF8}
		}
	}
	before, after := textCounter{}.count(original), textCounter{}.count(back)
	switch {
	case before.invalid > after.invalid:
		return &problem{text: notUTF8}
	case before.replacements < countText(data).replacements: // reflection cannot see the text, as in a sync.Map
		return &problem{text: mayNotBeUTF8}
	}
	return nil
}

// textCounts describes the strings and byte slices in a value.
type textCounts struct {
	invalid      int // how many of them are not UTF-8
	replacements int // how many U+FFFD they have
}

func (n *textCounts) add(other textCounts) {
	n.invalid += other.invalid
	n.replacements += other.replacements
}

func countText(text []byte) textCounts {
	n := textCounts{replacements: bytes.Count(text, []byte(replacement))}
	if !utf8.Valid(text) {
		n.invalid = 1
	}
	return n
}

// textCounter remembers the counts for each pointer, map and slice, so that it ends on a value with cycles.
type textCounter map[reference]textCounts

type reference struct {
	t       reflect.Type
	address uintptr
	length  int
}

func (c textCounter) count(v reflect.Value) (n textCounts) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice:
		r := reference{t: v.Type(), address: v.Pointer()}
		if v.Kind() == reflect.Slice {
			r.length = v.Len()
		}
		if known, ok := c[r]; ok {
			return known
		}
		c[r] = textCounts{}
		defer func() { c[r] = n }()
	}
	switch kind := v.Kind(); {
	case kind == reflect.String:
		n = countText([]byte(v.String()))
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		n = countText(v.Bytes())
	case kind == reflect.Int32 && v.Int() == utf8.RuneError:
		n.replacements = 1
	case kind == reflect.Pointer || kind == reflect.Interface:
		n = c.count(v.Elem())
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			n.add(c.count(field))
		}
	case kind == reflect.Map || kind == reflect.Slice || kind == reflect.Array:
		for key, value := range v.Seq2() {
			n.add(c.count(key))
			n.add(c.count(value))
		}
	}
	return n
}
