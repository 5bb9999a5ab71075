package codec

import (
	"bytes"
	"reflect"
	"strings"
)

// replacement is what encoding/json writes for a byte that is not UTF-8. A real U+FFFD looks the same in its output.
const replacement = "\ufffd"

func hasReplacement(data []byte) bool { return bytes.Contains(data, []byte(replacement)) }

// gainsReplacements reports whether back holds U+FFFD more often than original. It also looks at unexported fields,
// because it is meant for types that encode themselves.
func gainsReplacements(original, back reflect.Value) bool {
	return replacementCounter{}.count(back) > replacementCounter{}.count(original)
}

// replacementCounter has the counts of the pointers, maps and slices that it has met, which may form cycles.
type replacementCounter map[reference]int

type reference struct {
	t       reflect.Type
	address uintptr
	length  int
}

// count returns the number of U+FFFD in the strings and byte slices of v.
func (c replacementCounter) count(v reflect.Value) (n int) {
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
	switch v.Kind() {
	case reflect.String:
		return strings.Count(v.String(), replacement)
	case reflect.Pointer, reflect.Interface:
		return c.count(v.Elem())
	case reflect.Struct:
		for _, field := range v.Fields() {
			n += c.count(field)
		}
	case reflect.Map:
		for key, value := range v.Seq2() {
			n += c.count(key) + c.count(value)
		}
	case reflect.Slice, reflect.Array:
		if v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8 {
			return bytes.Count(v.Bytes(), []byte(replacement))
		}
		for _, element := range v.Seq2() {
			n += c.count(element)
		}
	}
	return n
}
