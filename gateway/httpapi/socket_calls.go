package httpapi

import (
	"bytes"
	"context"

	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/worker/admission"
)

// This file serves the calls and queries of the application's handlers on a socket. They may take up to their timeout, so they have
// a budget of their own, and the back end can cancel them, as it can by closing a request over HTTP.

// valueCalls is the value of record.CarriesHeader.
var valueCalls = []string{record.CarriesCalls}

// runsHandler reports whether a request is a call or query that a socket carries, and that is not quick. A call needs an
// idempotency key, because a reply that is too large sends it to HTTP after it has taken effect.
func (q *request) runsHandler() bool {
	return !q.isQuick() && (q.route.label == labelQuery || q.route.label == labelCall && q.key != "")
}

// startCall serves a request on a goroutine, until it ends or cancelCall names it.
func (s *socket) startCall(q *socketRequest) {
	s.idleTime = timeoutMax + socketIdleTime
	q.body = bytes.Clone(q.body)
	ctx, cancel := context.WithCancel(s.ctx)
	s.calls.Store(q.id, cancel)
	end := func() {
		s.calls.Delete(q.id)
		cancel()
	}
	isStarted := s.spawnWithin(&s.api.socketCalls, admission.Usage{Count: 1, Bytes: len(q.target) + len(q.body)}, func() {
		response := s.serve(ctx, q)
		end()
		s.send(response)
	})
	if !isStarted {
		end()
		s.queue(useHTTP(q.id))
	}
}

// cancelCall does nothing if the request has ended.
func (s *socket) cancelCall(id uint32) {
	if cancel, isRunning := s.calls.Load(id); isRunning {
		cancel.(context.CancelFunc)()
	}
}
