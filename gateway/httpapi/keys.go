package httpapi

import (
	"bytes"
	"encoding/json"
	"strconv"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
)

// The routes for keys translate JSON to the built-in key-value methods. They store values without
// insignificant whitespace, so that formatting does not affect a compare-and-set.

func (x *exchange) serveGetKey() error {
	reply, err := x.query(kv.MethodGet, kv.EncodeFields([]byte(x.name)))
	if err != nil {
		return err
	}
	switch fields, err := kv.DecodeFields(reply, 2); {
	case err != nil:
		return wire.Errorf(wire.Code_HANDLER_ERROR, "the application's method %s is not the built-in method", kv.MethodGet)
	case string(fields[0]) != "1":
		return wire.Errorf(wire.Code_KEY_NOT_FOUND, "the session has no key %q", x.name)
	default:
		x.writeReply(fields[1])
		return nil
	}
}

func (x *exchange) servePutKey() error {
	if len(x.body) == 0 {
		return wire.Errorf(wire.Code_BAD_PAYLOAD, "send the value as JSON in the body")
	}
	_, err := x.call(kv.MethodPut, kv.EncodeFields([]byte(x.name), compactJSON(x.body)))
	if err == nil {
		x.writeReply(nil)
	}
	return err
}

func (x *exchange) serveDeleteKey() error {
	return x.callForBool(kv.MethodDelete, kv.EncodeFields([]byte(x.name)))
}

func (x *exchange) serveIncr() error {
	options := struct {
		By int64 `json:"by"`
	}{1}
	if err := decodeOptions(x.body, &options); err != nil {
		return err
	}
	sum, err := x.call(kv.MethodIncr, kv.EncodeFields([]byte(x.name), strconv.AppendInt(nil, options.By, 10)))
	if err == nil {
		x.writeReply(sum)
	}
	return err
}

func (x *exchange) serveCAS() error {
	var options struct {
		Old   json.RawMessage `json:"old"`
		Value json.RawMessage `json:"value"`
	}
	if err := decodeOptions(x.body, &options); err != nil {
		return err
	}
	if options.Value == nil {
		return wire.Errorf(wire.Code_BAD_REQUEST, `send {"old": …, "value": …}, or only "value" to set a key that must not exist`)
	}
	return x.callForBool(
		kv.MethodCAS,
		kv.EncodeFields([]byte(x.name), kv.EncodeBool(options.Old != nil), compactJSON(options.Old), compactJSON(options.Value)),
	)
}

// callForBool calls a method whose reply is a kv.EncodeBool, and responds with true or false.
func (x *exchange) callForBool(method string, payload []byte) error {
	reply, err := x.call(method, payload)
	if err == nil {
		x.writeReply(strconv.AppendBool(nil, string(reply) == "1"))
	}
	return err
}

// compactJSON removes the insignificant whitespace from valid JSON.
func compactJSON(value []byte) []byte {
	var b bytes.Buffer
	_ = json.Compact(&b, value) // it fails only for an empty value, and then writes nothing
	return b.Bytes()
}
