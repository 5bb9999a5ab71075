package table

import (
	"bytes"
	"math/bits"
	"strings"
)

// Key is the key of a row, an index entry or a sum. Its methods append one field each. Keys with the same
// kinds of fields sort like their fields, from left to right.
type Key []byte

// NewKey returns an empty key with enough capacity for most keys.
func NewKey() Key { return make(Key, 0, 48) }

// Uint appends a number: its length in bytes, and then these bytes.
func (k Key) Uint(v uint64) Key {
	n := (bits.Len64(v) + 7) / 8
	k = append(k, byte(n))
	for i := n - 1; i >= 0; i-- {
		k = append(k, byte(v>>(8*i)))
	}
	return k
}

// Text appends a string that other fields may follow. A zero byte ends the field, so within the string the byte 0 is
// escaped as the bytes 1 1, and the byte 1 as the bytes 1 2.
func (k Key) Text(s string) Key {
	if strings.IndexByte(s, 0) < 0 && strings.IndexByte(s, 1) < 0 {
		return append(append(k, s...), 0)
	}
	for i := range len(s) {
		if s[i] <= 1 {
			k = append(k, 1, s[i]+1)
		} else {
			k = append(k, s[i])
		}
	}
	return append(k, 0)
}

// Tail appends a string as the last field.
func (k Key) Tail(s string) Key { return append(k, s...) }

// Reversed appends the given fields with all bits inverted, so that they sort in descending order. The fields must have
// been built with Uint or Text.
func (k Key) Reversed(fields Key) Key {
	for _, b := range fields {
		k = append(k, ^b)
	}
	return k
}

// Next returns the lowest key above k.
func (k Key) Next() Key { return append(k[:len(k):len(k)], 0) }

// PrefixEnd returns the lowest key above all keys that begin with k, or nil if there is none.
func (k Key) PrefixEnd() Key {
	for i := len(k) - 1; i >= 0; i-- {
		if k[i] != 0xff {
			return append(k[:i:i], k[i]+1)
		}
	}
	return nil
}

// CutUint decodes the number that Uint has written at the start of k, and returns it with the rest of the key. It
// returns 0 and nil if k is too short.
func (k Key) CutUint() (v uint64, rest Key) {
	if len(k) == 0 || int(k[0]) >= len(k) {
		return 0, nil
	}
	for _, b := range k[1 : 1+int(k[0])] {
		v = v<<8 | uint64(b)
	}
	return v, k[1+int(k[0]):]
}

var textUnescaper = strings.NewReplacer("\x01\x01", "\x00", "\x01\x02", "\x01")

// CutText decodes the string that Text has written at the start of k, and returns it with the rest of the key.
func (k Key) CutText() (s string, rest Key) {
	field, rest, _ := bytes.Cut(k, []byte{0})
	if s = string(field); strings.IndexByte(s, 1) >= 0 {
		s = textUnescaper.Replace(s)
	}
	return s, rest
}

// Range selects the keys that begin with Prefix, and whose remaining fields are at or after From. The
// zero value selects all keys.
type Range struct{ Prefix, From Key }

// scan calls yield for each key of src that begins with base and whose remainder lies in the range. It strips base and
// r.Prefix from the keys.
func (r Range) scan(src Source, base Key, yield func(rest Key, value []byte) bool) {
	n := len(base) + len(r.Prefix)
	from := append(append(append(make(Key, 0, n+len(r.From)), base...), r.Prefix...), r.From...)
	src.Scan(from, from[:n].PrefixEnd(), func(key, value []byte) bool { return yield(key[n:], value) })
}
