package handlers

import (
	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/wire/codec"
)

// LiveHooks carry a session's live state through planned moves: a value of type T that the application keeps in the
// owner's memory, beside the replicated state. A crash loses that value. Each hook must return within five seconds.
type LiveHooks[T any] struct {
	// Freeze gives up the value before a move. No handler of the session runs from then until Resume is called: at the
	// next owner, or here if the move fails. Queries may still run, but are not answered.
	//
	// The session stays where it is if Freeze returns an error, panics or takes too long, or if the value cannot be
	// encoded.
	Freeze func(session string, fence Fence) (T, error)
	// Resume gets the value that Freeze has returned, as far as the Codec preserves it. Resume runs when this node begins to
	// serve the session, before any handler or query.
	//
	// If ok is false, the value was lost: the former owner has crashed, or this build cannot decode the value. Whatever this
	// node still holds for the session is then stale, and clients see [baton.Move].Gap. Resume does not run for a session
	// that was opened here, or if several nodes in a row have crashed while they ran the hook for this session.
	Resume func(session string, epoch uint64, value T, ok bool)
	// Codec encodes the value. The default is [baton.JSON], except that a []byte travels as it is.
	Codec baton.Codec
}

// HandleLiveState registers the hooks that carry a session's in-memory value to its next owner; see [LiveHooks]. With these
// hooks, a session that its node has served is not put to sleep when it is idle (see server.Config.SleepAfter). Free a
// session's value in [Mux.OnEnd]: the node's limits on memory do not count it. HandleLiveState panics if a hook is nil, or if it
// is called twice.
func HandleLiveState[T any](mux *Mux, hooks LiveHooks[T]) {
	mustBeNew("HandleLiveState", mux.live != nil)
	if hooks.Freeze == nil || hooks.Resume == nil {
		panic("baton: HandleLiveState needs both Freeze and Resume")
	}
	if hooks.Codec == nil {
		hooks.Codec = baton.JSON
		if _, isBytes := any(new(T)).(*[]byte); isBytes {
			hooks.Codec = bytesCodec{}
		}
	}
	mux.live = hooks
}

// liveHooks is a LiveHooks of any type, which takes and returns encoded values.
type liveHooks interface {
	freeze(session string, fence Fence) ([]byte, error)
	resume(session string, epoch uint64, data []byte, ok bool) error
}

func (h LiveHooks[T]) freeze(session string, fence Fence) ([]byte, error) {
	value, err := h.Freeze(session, fence)
	if err != nil {
		return nil, err
	}
	data, err := codec.Encode(h.Codec, value, "live state", session)
	if err != nil {
		h.Resume(session, fence.Epoch, value, true) // the session stays, and the application has given the value up
	}
	return data, err
}

func (h LiveHooks[T]) resume(session string, epoch uint64, data []byte, ok bool) (err error) {
	var value T
	if ok {
		value, err = codec.Decode[T](h.Codec, data, "live state", session)
	}
	h.Resume(session, epoch, value, ok && err == nil)
	return err
}

// bytesCodec is the Codec that leaves a []byte as it is.
type bytesCodec struct{}

func (bytesCodec) Marshal(v any) ([]byte, error) { return v.([]byte), nil }

func (bytesCodec) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = data
	return nil
}
