package baton

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire/codec"
)

// Caller runs methods on one session. A [Session] is a Caller, and so is the result of
// server.Node.Session.
type Caller interface {
	Call(ctx context.Context, method string, payload []byte) (Reply, error)
	Query(ctx context.Context, method string, payload []byte, options ...QueryOption) (Reply, error)
}

// TypedMethod is a method's name with the types of its request and response. Declare it with
// [Method] in a package that clients and servers import, and serve it with handlers.Handle or
// handlers.HandleRead.
//
// A value that cannot be encoded or decoded is an error with [CodeBadPayload].
type TypedMethod[Req, Res any] struct {
	name  string
	codec Codec
}

// Method declares a method whose request and response are JSON. Use struct{} for none.
func Method[Req, Res any](name string) TypedMethod[Req, Res] {
	return TypedMethod[Req, Res]{name, JSON}
}

// WithCodec returns the method with another encoding, such as [Protobuf].
func (m TypedMethod[Req, Res]) WithCodec(c Codec) TypedMethod[Req, Res] {
	return TypedMethod[Req, Res]{m.name, c}
}

// Name returns the method's name.
func (m TypedMethod[Req, Res]) Name() string { return m.name }

// Codec returns the encoding of the method's request and response.
func (m TypedMethod[Req, Res]) Codec() Codec { return m.codec }

// Call runs the method once; see [Session.Call].
func (m TypedMethod[Req, Res]) Call(ctx context.Context, session Caller, req Req) (Res, error) {
	payload, err := codec.Encode(m.codec, req, "request", m.name)
	if err != nil {
		return *new(Res), err
	}
	return m.decodeResponse(session.Call(ctx, m.name, payload))
}

// Query runs a read-only method without a log entry; see [Session.Query].
func (m TypedMethod[Req, Res]) Query(ctx context.Context, session Caller, req Req, options ...QueryOption) (Res, error) {
	payload, err := codec.Encode(m.codec, req, "request", m.name)
	if err != nil {
		return *new(Res), err
	}
	return m.decodeResponse(session.Query(ctx, m.name, payload, options...))
}

func (m TypedMethod[Req, Res]) decodeResponse(reply Reply, err error) (Res, error) {
	if err != nil {
		return *new(Res), err
	}
	return codec.Decode[Res](m.codec, reply.Payload, "response", m.name)
}

// Sender sends messages to sessions. A *handlers.Tx is a Sender.
type Sender interface {
	Send(session, method string, payload []byte) error
}

// Send sends a message from a handler, which runs the method on another session; see
// handlers.Tx.Send. The response is discarded.
func (m TypedMethod[Req, Res]) Send(tx Sender, session string, req Req) error {
	payload, err := codec.EncodeStored(m.codec, req, "request", m.name)
	if err != nil {
		return err
	}
	return tx.Send(session, m.name, payload)
}

// DecodeRequest decodes the payload of a call or message, for example in middleware, or in the hook
// for undeliverable messages.
func (m TypedMethod[Req, Res]) DecodeRequest(payload []byte) (Req, error) {
	return codec.Decode[Req](m.codec, payload, "request", m.name)
}
