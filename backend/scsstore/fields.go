package scsstore

import (
	"maps"
	"reflect"
	"time"

	"github.com/alexedwards/scs/v2"
)

// Each value of a login is one key of its session. That key holds what the codec makes of a login with only this value.

// fieldPrefix lets values have names that no key may have, such as "".
const fieldPrefix = "."

func decodeFields(codec scs.Codec, fields map[string][]byte) (map[string]any, error) {
	values := map[string]any{}
	for _, field := range fields {
		_, one, err := codec.Decode(field)
		if err != nil {
			return nil, err
		}
		maps.Copy(values, one)
	}
	return values, nil
}

// encodeFields returns the keys for values. A value that equals its former one keeps its former bytes, because a codec may
// encode the same value differently each time, as gob does.
func encodeFields(codec scs.Codec, values, formerValues map[string]any, formerFields map[string][]byte) (_ map[string][]byte, err error) {
	fields := map[string][]byte{}
	for name, value := range values {
		key := fieldPrefix + name
		if former, ok := formerFields[key]; ok && reflect.DeepEqual(value, formerValues[name]) {
			fields[key] = former
		} else if fields[key], err = codec.Encode(time.Time{}, map[string]any{name: value}); err != nil {
			return nil, err
		}
	}
	return fields, nil
}
