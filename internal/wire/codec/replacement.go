package codec

import (
	"bytes"
	"encoding/json"
	"reflect"
	"unicode/utf8"
)

// hasReplacement reports whether the output of encoding/json has a U+FFFD. That package writes one for each byte that is
// not UTF-8, and a real one looks the same.
func hasReplacement(data []byte) bool { return bytes.Contains(data, []byte(string(utf8.RuneError))) }

// countReplacements counts what decodes to a U+FFFD: that character, bytes that are not UTF-8, and the escape that other
// encoders write for such a byte.
func countReplacements(text []byte) int {
	n := bytes.Count(text, []byte(`\ufffd`)) + bytes.Count(text, []byte(`\uFFFD`))
	for _, r := range string(text) {
		if r == utf8.RuneError {
			n++
		}
	}
	return n
}

// checkReplacements reports a problem if a type's own encoder may have replaced a byte that is not UTF-8 with U+FFFD. data is
// the JSON of original, and back is what data decodes to. A replaced byte looks like a real U+FFFD in JSON, so the fields of
// original must contain that character at least as often as data does.
func checkReplacements(data []byte, original, back reflect.Value) *problem {
	encoded := countReplacements(data)
	if encoded == 0 {
		return nil
	}
	w := textWalk{visited: map[referencePair]bool{}}
	w.walk(original, back)
	switch {
	case w.hasLostText:
		return &problem{text: notUTF8}
	case w.replacements < encoded:
		return &problem{text: mayNotBeUTF8}
	}
	return nil
}

// textWalk visits the strings and byte slices of a value, also in unexported fields. It visits only the parts that
// decoding has filled in a second value. Other parts may belong to other goroutines, or be as large as the program.
type textWalk struct {
	visited      map[referencePair]bool
	replacements int  // in the texts that are UTF-8
	hasLostText  bool // a text that is not UTF-8 has come back as UTF-8
}

type referencePair struct {
	t              reflect.Type
	original, back uintptr
}

func (w *textWalk) walk(original, back reflect.Value) {
	if !original.IsValid() || !back.IsValid() || original.Type() != back.Type() || back.IsZero() {
		return
	}
	kind := original.Kind()
	if kind == reflect.Pointer || kind == reflect.Map || kind == reflect.Slice {
		pair := referencePair{original.Type(), original.Pointer(), back.Pointer()}
		if pair.original == pair.back || w.visited[pair] {
			return
		}
		w.visited[pair] = true
	}
	switch {
	case kind == reflect.String:
		w.addText([]byte(original.String()), []byte(back.String()))
	case kind == reflect.Slice && original.Type().Elem().Kind() == reflect.Uint8:
		w.addText(original.Bytes(), back.Bytes())
	case kind == reflect.Pointer:
		w.walk(original.Elem(), back.Elem())
	case kind == reflect.Interface && !original.IsNil():
		w.walk(original.Elem(), convert(back.Elem(), original.Elem().Type()))
	case kind == reflect.Struct:
		for i := range original.NumField() {
			w.walk(original.Field(i), back.Field(i))
		}
	case kind == reflect.Slice || kind == reflect.Array:
		for i := range min(original.Len(), back.Len()) {
			w.walk(original.Index(i), back.Index(i))
		}
	case kind == reflect.Map:
		for key, value := range back.Seq2() {
			if former := original.MapIndex(key); former.IsValid() {
				w.addKey(key)
				w.walk(former, value)
			}
		}
	}
}

// convert decodes the JSON of v as the type t, such as a map that has come back for a struct. It returns v if it cannot.
func convert(v reflect.Value, t reflect.Type) reflect.Value {
	converted := reflect.New(t)
	if v.Type() == t || !v.CanInterface() || json.Unmarshal(marshal(v), converted.Interface()) != nil {
		return v
	}
	return converted.Elem()
}

func (w *textWalk) addKey(key reflect.Value) {
	if key.Kind() == reflect.String {
		w.replacements += countReplacements([]byte(key.String()))
	}
}

func (w *textWalk) addText(original, back []byte) {
	if utf8.Valid(original) {
		w.replacements += countReplacements(original)
	} else if utf8.Valid(back) {
		w.hasLostText = true
	}
}
