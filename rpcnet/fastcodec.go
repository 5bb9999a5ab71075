package rpcnet

import (
	"encoding/binary"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Nearly all frames are requests and responses, and protobuf handles each by
// reflection. This file encodes and decodes them by hand, in the same format;
// FuzzQuick compares both directions with protobuf. Anything unusual (an
// unknown field, invalid UTF-8, a size over the limit) falls back to protobuf,
// so that only one implementation defines the result.

// requestFrame holds a frame and its request in one allocation.
type requestFrame struct {
	req   wire.Request
	kind  wire.ClientFrame_Request
	frame wire.ClientFrame
}

// responseFrame holds a frame and its response in one allocation.
type responseFrame struct {
	resp  wire.Response
	kind  wire.ServerFrame_Response
	frame wire.ServerFrame
}

// Field numbers of the kinds, in ClientFrame and ServerFrame.
const (
	requestField  = 4
	responseField = 4
)

// decodeRequestFast decodes a frame with a request, or returns nil if protobuf
// must decode it. The frame does not alias b.
func decodeRequestFast(b []byte) *wire.ClientFrame {
	body, ok := wire.SingleField(b, requestField)
	if !ok {
		return nil
	}
	f := new(requestFrame)
	r := &f.req
	ok = wire.ScanFields(body, func(num protowire.Number, v uint64) bool {
		switch num {
		case 1:
			r.Seq = v
		case 2:
			r.Attempt = uint32(v)
		case 3:
			r.Prev = v
		case 4:
			r.Ack = v
		case 5:
			r.ReadOnly = v != 0
		case 6:
			r.TimeoutUs = v
		case 9:
			r.PushAck = v
		case 10:
			r.Confirmed = v != 0
		case 250:
			r.WaitedUs = v
		default:
			return false
		}
		return true
	}, func(num protowire.Number, v []byte) bool {
		switch num {
		case 7:
			r.Method = string(v)
			return utf8.Valid(v)
		case 8:
			r.Payload = slices.Clone(v)
			return true
		case 11:
			r.Traceparent = string(v)
			return utf8.Valid(v)
		}
		return false
	})
	if !ok {
		return nil
	}
	f.kind.Request, f.frame.Kind = r, &f.kind
	return &f.frame
}

// decodeResponseFast decodes a frame with a response, or returns nil if
// protobuf must decode it. The frame does not alias b.
func decodeResponseFast(b []byte) *wire.ServerFrame {
	body, ok := wire.SingleField(b, responseField)
	if !ok {
		return nil
	}
	f := new(responseFrame)
	r := &f.resp
	ok = wire.ScanFields(body, func(num protowire.Number, v uint64) bool {
		switch num {
		case 1:
			r.Seq = v
		case 2:
			r.Attempt = uint32(v)
		case 3:
			r.Epoch = v
		case 4:
			r.Code = wire.Code(v)
		case 7:
			r.Settled = v != 0
		case 8:
			r.Change = v
		case 9:
			r.LeaseLeftUs = v
		case 15:
			r.LastPush = v
		case 16:
			r.RetryAfterUs = v
		default:
			return false
		}
		return true
	}, func(num protowire.Number, v []byte) bool {
		switch num {
		case 5:
			r.Message = string(v)
			return utf8.Valid(v)
		case 6:
			r.Payload = slices.Clone(v)
			return true
		}
		return false
	})
	if !ok {
		return nil
	}
	f.kind.Response, f.frame.Kind = r, &f.kind
	return &f.frame
}

// encodeFrame is AppendFrame with a fast path, for frames that this process
// built.
func encodeFrame(dst []byte, m proto.Message, max int) ([]byte, error) {
	if out, ok := appendFrameFast(dst, m, max); ok {
		return out, nil
	}
	return AppendFrame(dst, m, max)
}

// appendFrameFast appends a request or response as AppendFrame would. For any
// other frame it returns dst unchanged and false.
func appendFrameFast(dst []byte, m proto.Message, max int) ([]byte, bool) {
	// Upper bound for the header, the kind's tag and length, and all numeric
	// fields.
	const most = frameHeaderBytes + 12*(1+binary.MaxVarintLen64)
	var body func([]byte) []byte
	text := 0
	switch f := m.(type) {
	case *wire.ClientFrame:
		r := f.GetRequest()
		if r == nil || !utf8.ValidString(r.Method) {
			return dst, false
		}
		text, body = len(r.Method)+len(r.Payload), func(b []byte) []byte { return appendRequest(b, r) }
	case *wire.ServerFrame:
		r := f.GetResponse()
		if r == nil || !utf8.ValidString(r.Message) {
			return dst, false
		}
		text, body = len(r.Message)+len(r.Payload), func(b []byte) []byte { return appendResponse(b, r) }
	default:
		return dst, false
	}
	if most+text > max {
		return dst, false
	}
	// Write the content assuming a one-byte length, and move it if the length
	// needs more.
	const tag = requestField<<3 | byte(protowire.BytesType) // responseField has the same number
	start := len(dst)
	out := append(slices.Grow(dst, most+text), 0, 0, 0, 0, tag, 0)
	at := len(out)
	out = body(out)
	n := len(out) - at
	if more := protowire.SizeVarint(uint64(n)) - 1; more > 0 {
		out = append(out, make([]byte, more)...)
		copy(out[at+more:], out[at:at+n])
	}
	protowire.AppendVarint(out[at-1:at-1], uint64(n))
	binary.BigEndian.PutUint32(out[start:], uint32(len(out)-start-frameHeaderBytes))
	return out, true
}

// appendNumber appends a varint field, unless v is 0.
func appendNumber(b []byte, field protowire.Number, v uint64) []byte {
	if v == 0 {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.VarintType), v)
}

// appendText appends a bytes field, unless v is empty.
func appendText[T string | []byte](b []byte, field protowire.Number, v T) []byte {
	if len(v) == 0 {
		return b
	}
	b = protowire.AppendVarint(protowire.AppendTag(b, field, protowire.BytesType), uint64(len(v)))
	return append(b, v...)
}

func appendRequest(b []byte, r *wire.Request) []byte {
	b = appendNumber(b, 1, r.Seq)
	b = appendNumber(b, 2, uint64(r.Attempt))
	b = appendNumber(b, 3, r.Prev)
	b = appendNumber(b, 4, r.Ack)
	b = appendNumber(b, 5, protowire.EncodeBool(r.ReadOnly))
	b = appendNumber(b, 6, r.TimeoutUs)
	b = appendText(b, 7, r.Method)
	b = appendText(b, 8, r.Payload)
	b = appendNumber(b, 9, r.PushAck)
	b = appendNumber(b, 10, protowire.EncodeBool(r.Confirmed))
	b = appendText(b, 11, r.Traceparent)
	return appendNumber(b, 250, r.WaitedUs)
}

func appendResponse(b []byte, r *wire.Response) []byte {
	b = appendNumber(b, 1, r.Seq)
	b = appendNumber(b, 2, uint64(r.Attempt))
	b = appendNumber(b, 3, r.Epoch)
	b = appendNumber(b, 4, uint64(int64(r.Code)))
	b = appendText(b, 5, r.Message)
	b = appendText(b, 6, r.Payload)
	b = appendNumber(b, 7, protowire.EncodeBool(r.Settled))
	b = appendNumber(b, 8, r.Change)
	b = appendNumber(b, 9, r.LeaseLeftUs)
	b = appendNumber(b, 15, r.LastPush)
	return appendNumber(b, 16, r.RetryAfterUs)
}
