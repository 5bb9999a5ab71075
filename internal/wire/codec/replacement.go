package codec

import (
	"bytes"
	"encoding"
	"reflect"
	"unicode/utf8"
)

// hasReplacement reports whether JSON has a U+FFFD. encoding/json writes one for each byte that is not UTF-8, and a real
// one looks the same.
func hasReplacement(data []byte) bool { return bytes.ContainsRune(data, utf8.RuneError) }

// losesInvalidText reports whether encoding a value has replaced bytes that are not UTF-8. back is what the JSON of
// original decodes to. It is for types with their own encoding, so it also looks at unexported fields.
func losesInvalidText(original, back reflect.Value) bool {
	if m, ok := reflect.TypeAssert[encoding.TextMarshaler](pointerToCopy(original)); ok {
		if text, _ := m.MarshalText(); !utf8.Valid(text) {
			return true
		}
	}
	return invalidTexts{}.count(original) > invalidTexts{}.count(back)
}

// invalidTexts counts the texts in a value that are not UTF-8. It remembers its result for each pointer, map and slice,
// so that it ends on a value with cycles.
type invalidTexts map[reference]int

type reference struct {
	t       reflect.Type
	address uintptr
	length  int
}

// count returns the number of strings and byte slices in v that are not UTF-8.
func (c invalidTexts) count(v reflect.Value) (n int) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice:
		r := reference{t: v.Type(), address: v.Pointer()}
		if v.Kind() == reflect.Slice {
			r.length = v.Len()
		}
		if known, ok := c[r]; ok {
			return known
		}
		c[r] = 0
		defer func() { c[r] = n }()
	}
	switch kind := v.Kind(); {
	case kind == reflect.String:
		if !utf8.ValidString(v.String()) {
			n++
		}
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		if !utf8.Valid(v.Bytes()) {
			n++
		}
	case kind == reflect.Pointer || kind == reflect.Interface:
		n = c.count(v.Elem())
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			n += c.count(field)
		}
	case kind == reflect.Map || kind == reflect.Slice || kind == reflect.Array:
		for key, value := range v.Seq2() {
			n += c.count(key) + c.count(value)
		}
	}
	return n
}
