package peer

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// Caller identifies the sender of a call.
type Caller struct {
	// Node is the node id in the caller's hello; empty for an operator.
	Node string
	// Role ("node" or "admin") and Name are from the caller's certificate.
	Role string
	Name string

	otherCell bool // the caller does not belong to this node's Raft group
}

// handlerFunc serves one method. It may keep body.
type handlerFunc func(ctx context.Context, from Caller, body []byte) ([]byte, error)

// Services is the set of methods that a node serves. Methods may be added while
// calls arrive, because a node's components start one after another. A call
// that is too early fails with UNKNOWN_METHOD.
type Services struct {
	*methodTable
	withinCell bool
}

type methodTable struct {
	mu      sync.RWMutex
	methods map[string]handlerFunc
	limits  map[string]Limit
}

// Limit bounds the calls in flight on an inbound connection, and the total size of their bodies.
type Limit struct{ Calls, Bytes int }

// NewServices returns an empty set.
func NewServices() *Services {
	return &Services{methodTable: &methodTable{methods: map[string]handlerFunc{}, limits: map[string]Limit{}}}
}

// WithinCell returns a view of s for methods that only the nodes of this node's cell may call. Other nodes get
// UNAVAILABLE, as if nothing listened: the address that they dialled has passed to a node of another cell.
func (s *Services) WithinCell() *Services {
	return &Services{methodTable: s.methodTable, withinCell: true}
}

// Register adds a method whose bodies are protobuf messages. newReq returns an
// empty request. fn may be called concurrently; its ctx ends at the caller's
// deadline, when the caller gives up, and when the connection ends. A
// *wire.Error reaches the caller with code, message and leader; any other error
// as INTERNAL. Registering a name again replaces the method.
func Register[Req, Resp proto.Message](s *Services, method string, newReq func() Req, fn func(ctx context.Context, from Caller, req Req) (Resp, error)) {
	RegisterRaw(s, method, func(ctx context.Context, from Caller, body []byte) ([]byte, error) {
		req := newReq()
		if err := proto.Unmarshal(body, req); err != nil {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the body of a call of %q cannot be read: %v", method, err)
		}
		resp, err := fn(ctx, from, req)
		if err != nil {
			return nil, err
		}
		return proto.Marshal(resp)
	})
}

// RegisterFunc is Register for a handler that does not need to know its caller.
func RegisterFunc[Req any, P interface {
	*Req
	proto.Message
}, Resp proto.Message](s *Services, method string, fn func(context.Context, P) (Resp, error)) {
	Register(s, method, func() P { return P(new(Req)) }, func(ctx context.Context, _ Caller, req P) (Resp, error) {
		return fn(ctx, req)
	})
}

// RegisterRaw adds a method whose bodies are bytes.
func RegisterRaw(s *Services, method string, fn func(ctx context.Context, from Caller, body []byte) ([]byte, error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.methods[method] = fn
	if s.withinCell {
		s.methods[method] = func(ctx context.Context, from Caller, body []byte) ([]byte, error) {
			if from.otherCell {
				return nil, wire.Errorf(wire.Code_UNAVAILABLE, "%q was sent to a node of another cell", method)
			}
			return fn(ctx, from, body)
		}
	}
}

// SetLimit replaces the default limit at which calls of a method are refused. Callers must use a
// separate Peers for that method, because its calls also count towards the limits of other methods.
func (s *Services) SetLimit(method string, limit Limit) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limits[method] = limit
}

// findLimit returns the limit of a method, or zero if it has the default.
func (s *Services) findLimit(method string) Limit {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.limits[method]
}

func (s *Services) find(method string) (handlerFunc, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	fn, ok := s.methods[method]
	return fn, ok
}

// transportError is a transport failure. It has a code for callers that branch,
// and the cause for errors.Is (context.DeadlineExceeded, net.ErrClosed, …).
type transportError struct {
	err   *wire.Error
	cause error
}

func (e *transportError) Error() string { return e.err.Error() }

func (e *transportError) Unwrap() []error { return []error{e.err, e.cause} }

func unavailableError(cause error, format string, args ...any) error {
	return &transportError{err: wire.Errorf(wire.Code_UNAVAILABLE, format, args...), cause: cause}
}

// contextError returns the error of a call whose context ended with cause. The
// call's outcome is unknown.
func contextError(cause error, method, addr string) error {
	code := wire.Code_UNAVAILABLE
	why := "was cancelled"
	if errors.Is(cause, context.DeadlineExceeded) {
		code, why = wire.Code_DEADLINE_EXCEEDED, "timed out"
	}
	return &transportError{
		err:   wire.Errorf(code, "the call of %q to %s %s", method, addr, why),
		cause: cause,
	}
}
