// Package codec gives the failures of a baton.Codec their error code, and keeps stored JSON from losing data.
package codec

import (
	"encoding/json"

	"github.com/baton-cluster/baton/internal/wire"
)

// Codec is baton.Codec.
type Codec interface {
	Marshal(v any) ([]byte, error)
	Unmarshal(data []byte, v any) error
}

// JSON is baton.JSON.
type JSON struct{}

// Marshal implements Codec.
func (JSON) Marshal(v any) ([]byte, error) { return json.Marshal(v) }

// Unmarshal implements Codec.
func (JSON) Unmarshal(data []byte, v any) error {
	if _, empty := v.(*struct{}); empty && len(data) == 0 {
		return nil
	}
	return json.Unmarshal(data, v)
}

// Encode fails with BAD_PAYLOAD. The error names v as the role, such as "request", of name.
func Encode(c Codec, v any, role, name string) ([]byte, error) {
	data, err := c.Marshal(v)
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_PAYLOAD, "cannot encode the %s of %q: %w", role, name, err)
	}
	return data, nil
}

// Decode is the inverse of Encode. After an error it returns the zero value.
func Decode[T any](c Codec, data []byte, role, name string) (T, error) {
	var v T
	if err := c.Unmarshal(data, &v); err != nil {
		return *new(T), wire.Errorf(wire.Code_BAD_PAYLOAD, "cannot decode the %s of %q: %w", role, name, err)
	}
	return v, nil
}
