package handlers

import (
	"bytes"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
)

// KV returns a Mux with the built-in key-value methods. More methods may be
// added to it. Every client can read and write all keys of its session,
// including the keys that your handlers use, but not the state of an app.
// If your clients are users, begin with [InternalKV] instead.
func KV() *Mux {
	m := NewMux()
	m.handleQuickRead(kv.MethodGet, kvGet)
	m.handleQuickRead(kv.MethodEcho, func(_ *View, p []byte) ([]byte, error) { return p, nil })
	m.Handle(kv.MethodPut, func(tx *Tx, p []byte) ([]byte, error) {
		f, err := decodeKeyRequest(p, 2)
		if err != nil {
			return nil, err
		}
		return nil, tx.Put(string(f[0]), f[1])
	})
	m.Handle(kv.MethodDelete, func(tx *Tx, p []byte) ([]byte, error) {
		f, err := decodeKeyRequest(p, 1)
		if err != nil {
			return nil, err
		}
		return kv.EncodeBool(tx.Delete(string(f[0]))), nil
	})
	m.HandleRead(kv.MethodAll, kvAll)
	m.HandleRead(kv.MethodPeek, kvAll)
	m.Handle(kv.MethodUpdate, kvUpdate)
	m.Handle(kv.MethodCAS, kvCAS)
	m.Handle(kv.MethodIncr, kvIncr)
	m.Handle(kv.MethodPush, func(tx *Tx, p []byte) ([]byte, error) { return nil, tx.Push(p) })
	for _, method := range m.methods {
		method.Builtin = true
	}
	return m
}

// InternalKV is [KV] for back ends and operators. Its key-value methods are internal, as those of [Mux.HandleInternal]
// are, so users reach the keys only through your handlers.
func InternalKV() *Mux {
	m := KV()
	for name, method := range m.methods {
		method.Internal = strings.HasPrefix(name, kv.MethodPrefix)
	}
	return m
}

func kvGet(v *View, p []byte) ([]byte, error) {
	f, err := decodeKeyRequest(p, 1)
	if err != nil {
		return nil, err
	}
	val, ok := v.Get(string(f[0]))
	return kv.EncodeFields(kv.EncodeBool(ok), val), nil
}

func kvCAS(tx *Tx, p []byte) ([]byte, error) {
	f, err := decodeKeyRequest(p, 4)
	if err != nil {
		return nil, err
	}
	old, value := f[2], f[3]
	if string(f[1]) == "0" {
		old = nil
	}
	if value == nil {
		value = []byte{}
	}
	ok, err := tx.CompareAndSet(string(f[0]), old, value)
	return kv.EncodeBool(ok), err
}

func kvIncr(tx *Tx, p []byte) ([]byte, error) {
	f, err := decodeKeyRequest(p, 2)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseInt(string(f[1]), 10, 64)
	if err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "incr takes a decimal integer, not %q", f[1])
	}
	sum, err := tx.Incr(string(f[0]), n)
	return strconv.AppendInt(nil, sum, 10), err
}

var errKeyOfApp = wire.Errorf(wire.Code_BAD_KEY, "keys with the prefix %s belong to apps", wire.AppPrefix)

// decodeKeyRequest decodes a request of n fields, of which the first is a key.
func decodeKeyRequest(p []byte, n int) ([][]byte, error) {
	f, err := kv.DecodeFields(p, n)
	if err == nil && bytes.HasPrefix(f[0], []byte(wire.AppPrefix)) {
		return nil, errKeyOfApp
	}
	return f, err
}
