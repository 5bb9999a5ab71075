package baton

import (
	"fmt"
	"reflect"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire/codec"
)

// Codec encodes the values of typed methods, topics, keys and tasks. It must be safe for
// concurrent use.
type Codec interface {
	Marshal(v any) ([]byte, error)
	// Unmarshal decodes data into the value that v points to.
	Unmarshal(data []byte, v any) error
}

var (
	// JSON is the default Codec. It uses encoding/json, and also accepts no bytes at all for the
	// type struct{}, so that a method without a request needs no payload.
	//
	// A handler or a task cannot store a value that would come back changed, such as a string that is
	// not UTF-8, or an integer beyond 2^53 in an interface: that fails with [CodeBadPayload].
	// Package handlers says what JSON does not keep.
	JSON Codec = codec.JSON{}
	// Protobuf is the Codec for pointers to generated Protocol Buffers messages.
	Protobuf Codec = protobufCodec{}
)

type protobufCodec struct{}

func (protobufCodec) Marshal(v any) ([]byte, error) {
	m, ok := v.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("%T is not a protobuf message", v)
	}
	return proto.Marshal(m)
}

func (protobufCodec) Unmarshal(data []byte, v any) error {
	if m, ok := v.(proto.Message); ok {
		return proto.Unmarshal(data, m)
	}
	target := reflect.ValueOf(v).Elem() // a pointer to a message, usually nil
	m, ok := target.Interface().(proto.Message)
	if !ok {
		return fmt.Errorf("%v is not a protobuf message", target.Type())
	}
	m = m.ProtoReflect().New().Interface()
	target.Set(reflect.ValueOf(m))
	return proto.Unmarshal(data, m)
}
