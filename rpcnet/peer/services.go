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
	// level is the feature level of the caller's build.
	level uint32
}

type callerKey struct{}

// CallerOf returns the sender of the call whose handler got ctx. It is zero for a node's call to itself.
func CallerOf(ctx context.Context) Caller {
	from, _ := ctx.Value(callerKey{}).(Caller)
	return from
}

// handler serves one method.
type handler struct {
	servedBy  Servers
	lane      Lane
	immediate bool
	hasReads  bool
	serve     func(ctx context.Context, body []byte) ([]byte, error) // it may keep body
	local     any                                                    // the typed function behind serve
}

// CellCheck returns an error unless this node may serve a call to a cell. The last two arguments are the method's fields.
type CellCheck func(call *wire.CellCall, servedBy Servers, duringRecovery bool) error

// Services is the set of methods that a node serves. Methods may be added while
// calls arrive, because a node's components start one after another. A call
// that is too early fails with UNKNOWN_METHOD.
type Services struct {
	mu        sync.RWMutex
	handlers  map[string]handler
	checkCell CellCheck
}

// NewServices returns an empty set.
func NewServices() *Services { return &Services{handlers: map[string]handler{}} }

// SetCellCheck sets the check of all calls to cells. Until then they fail with UNAVAILABLE.
func (s *Services) SetCellCheck(check CellCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checkCell = check
}

// openCellCall checks the envelope of a call to a cell, and returns its request.
func (s *Services) openCellCall(body []byte, servedBy Servers, duringRecovery bool) ([]byte, error) {
	s.mu.RLock()
	check := s.checkCell
	s.mu.RUnlock()
	if check == nil {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "this node serves no cell")
	}
	call := &wire.CellCall{}
	if err := proto.Unmarshal(body, call); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "cannot decode the call to a cell: %v", err)
	}
	return call.GetBody(), check(call, servedBy, duringRecovery)
}

func (s *Services) add(method string, h handler) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handlers[method] = h
}

func (s *Services) find(method string) (handler, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	h, ok := s.handlers[method]
	if !ok {
		return h, wire.Errorf(
			wire.Code_UNKNOWN_METHOD,
			"%q is not served here; the node may still be starting, or run another version",
			method,
		)
	}
	return h, nil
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
