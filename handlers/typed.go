package handlers

import (
	"reflect"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire/codec"
	"github.com/baton-cluster/baton/worker/handler"
)

// Handle is [Mux.Handle] for a typed method. A request that does not decode fails with
// [baton.CodeBadPayload], and h does not run. A message or a [Commit] with a field that is not null, and that Req does
// not declare, waits for a build that declares it, and then becomes failed work.
func Handle[Req, Res any](mux *Mux, m baton.TypedMethod[Req, Res], h func(tx *Tx, req Req) (Res, error)) {
	mux.Handle(m.Name(), untypedHandler(m, h))
	addFieldCheck(mux, m)
}

// HandleInternal is [Mux.HandleInternal] for a typed method; see [Handle].
func HandleInternal[Req, Res any](mux *Mux, m baton.TypedMethod[Req, Res], h func(tx *Tx, req Req) (Res, error)) {
	mux.HandleInternal(m.Name(), untypedHandler(m, h))
	addFieldCheck(mux, m)
}

// HandleRead is [Mux.HandleRead] for a typed method; see [Handle].
func HandleRead[Req, Res any](mux *Mux, m baton.TypedMethod[Req, Res], h func(v *View, req Req) (Res, error)) {
	mux.HandleRead(m.Name(), untypedHandler(m, h))
	addFieldCheck(mux, m)
}

func addFieldCheck[Req, Res any](mux *Mux, m baton.TypedMethod[Req, Res]) {
	mux.methods[m.Name()].checkFields = func(payload []byte) error {
		return codec.CheckFields(m.Codec(), payload, reflect.TypeFor[Req](), "request", m.Name())
	}
}

func untypedHandler[State, Req, Res any](
	m baton.TypedMethod[Req, Res],
	h func(State, Req) (Res, error),
) func(State, []byte) ([]byte, error) {
	return func(state State, payload []byte) ([]byte, error) {
		req, err := m.DecodeRequest(payload)
		if err != nil {
			return nil, err
		}
		res, err := h(state, req)
		if err != nil {
			return nil, err
		}
		return codec.Encode(m.Codec(), res, "response", m.Name())
	}
}

// Source is where typed keys and collections are read: it is a [*Tx], a [*View] or a [*TaskCtx].
type Source interface {
	lookup(key string) ([]byte, bool, error)
	reader() handler.Reader
}

// Reader reads one version of a session: it is a [*Tx], a [*View] or a [SharedView].
type Reader interface {
	Source
	Get(key string) ([]byte, bool)
	view() *handler.View
}

// TypedKey is a key of a session's state, with the type of its value. A value that cannot be encoded
// or decoded is an error with [baton.CodeBadPayload].
type TypedKey[T any] struct {
	name  string
	codec baton.Codec
}

// Key declares a key whose value is JSON. It is cheap, so a handler may also compute names.
func Key[T any](name string) TypedKey[T] { return TypedKey[T]{name, baton.JSON} }

// WithCodec returns the key with another encoding, such as [baton.Protobuf].
func (k TypedKey[T]) WithCodec(c baton.Codec) TypedKey[T] { return TypedKey[T]{k.name, c} }

// Get returns the key's value, or the zero value if the session does not have the key.
func (k TypedKey[T]) Get(r Source) (T, error) {
	v, _, err := k.Lookup(r)
	return v, err
}

// Lookup is Get that also reports whether the session has the key.
func (k TypedKey[T]) Lookup(r Source) (v T, ok bool, err error) {
	value, ok, err := r.lookup(k.name)
	if ok {
		noteRead[T](r, place{key: k.name}, k.codec, value)
		v, err = codec.Decode[T](k.codec, value, "value", k.name)
	}
	return v, ok, err
}

// Set sets the key's value; see [Tx.Put]. It fails with [baton.CodeBadPayload] if v would come back changed; see [baton.JSON].
//
// With JSON, Set keeps the stored fields that T does not declare, at any depth, so that an older build does not erase the
// fields of a newer one. Such a field stays under the same field names and map keys, and is removed with its object. Set
// fails with CodeBadPayload if the field is not null, and is in an element of a slice that may have been changed. A
// handler fails likewise if it moves a struct with such a field to another place, or into a message or a task. To drop
// unknown fields, first Set nil through a key of the type any, or call Set in the hook of [Mux.SetStateVersion].
func (k TypedKey[T]) Set(tx *Tx, v T) error {
	value, err := encodeAt(tx, place{key: k.name}, k.codec, v, "value", k.name)
	if err != nil {
		return err
	}
	return tx.tx.Put(k.name, value)
}

// Update replaces the key's value with the result of change, and returns that result. change gets the
// zero value if the session does not have the key.
func (k TypedKey[T]) Update(tx *Tx, change func(T) T) (T, error) {
	v, err := k.Get(tx)
	if err != nil {
		return v, err
	}
	v = change(v)
	return v, k.Set(tx, v)
}

// Delete removes the key, and reports whether the session had it.
func (k TypedKey[T]) Delete(tx *Tx) bool { return tx.Delete(k.name) }
