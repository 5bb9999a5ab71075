package baton

import (
	"context"
	"iter"

	"github.com/baton-cluster/baton/internal/wire/codec"
)

// Follow yields the reply of a read-only method, and then each reply that differs from the one before. The session's
// owner runs the method again after the session has changed, at most every 50 ms. The loop goes on through moves and
// failovers, and never goes back to an older reply. A slow loop skips replies, and gets the latest.
//
// If the method fails or is missing, the loop gets that error, and may continue: it gets a reply again when the method
// succeeds. These errors are the last element, so the loop never ends without an error unless you leave it:
//
//   - an error that matches that of ctx, and [Session.Err];
//   - the error for a method that has crashed its processes;
//   - [CodeTooMany] if the client follows 64 queries of the session already.
func (s *Session) Follow(ctx context.Context, method string, payload []byte) iter.Seq2[[]byte, error] {
	return s.s.Follow(ctx, method, payload)
}

// Follow yields the response of a read-only method whenever it changes; see [Session.Follow].
//
//	for total, err := range Total.Follow(ctx, session, struct{}{}) {
//		if err != nil {
//			return err
//		}
//		…
//	}
func (m TypedMethod[Req, Res]) Follow(ctx context.Context, session *Session, req Req) iter.Seq2[Res, error] {
	return func(yield func(Res, error) bool) {
		payload, err := codec.Encode(m.codec, req, "request", m.name)
		if err != nil {
			yield(*new(Res), err)
			return
		}
		for reply, err := range session.Follow(ctx, m.name, payload) {
			if !yield(m.decodeResponse(Reply{Payload: reply}, err)) {
				return
			}
		}
	}
}
