package codec

import (
	"reflect"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/wire"
)

// EncodeMessage encodes a message of the stream with the given name. A string becomes text, and a []byte stays as it is.
// Any other value is encoded by the codec, and is marked as JSON if isJSON is set. It fails with BAD_PAYLOAD.
func EncodeMessage(c Codec, isJSON bool, v any, name string) (wire.StreamFormat, []byte, error) {
	switch v := v.(type) {
	case string:
		if !utf8.ValidString(v) {
			return 0, nil, wire.Errorf(wire.Code_BAD_PAYLOAD, "a string for the stream %q must be UTF-8: send other data as []byte", name)
		}
		return wire.StreamText, []byte(v), nil
	case []byte:
		return wire.StreamBinary, v, nil
	}
	payload, err := Encode(c, v, "message", name)
	if isJSON {
		return wire.StreamJSON, payload, err
	}
	return wire.StreamBinary, payload, err
}

// DecodeMessage is the inverse of EncodeMessage. Text that T cannot hold as it is goes to the codec, so a client that
// sends JSON as text, as users of a WebSocket do, reaches a handler that takes a struct.
func DecodeMessage[T any](c Codec, format wire.StreamFormat, payload []byte, name string) (T, error) {
	var v T
	switch target := reflect.ValueOf(&v).Elem(); {
	case format == wire.StreamText && target.Kind() == reflect.String:
		target.SetString(string(payload))
	case format == wire.StreamText && target.Type() == reflect.TypeFor[any]():
		target.Set(reflect.ValueOf(string(payload)))
	case format == wire.StreamBinary && target.Type() == reflect.TypeFor[any](),
		format != wire.StreamJSON && target.Type() == reflect.TypeFor[[]byte]():
		target.Set(reflect.ValueOf(payload))
	default:
		return Decode[T](c, payload, "message", name)
	}
	return v, nil
}
