package httpapi

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/admission"
)

const (
	// bodyBytesMax bounds the body of a request.
	bodyBytesMax = wire.ValueBytesMax
	// unauthenticatedBodyBytesMax bounds a body that is read before its sender is authorized.
	unauthenticatedBodyBytesMax = 4 << 10
	// unauthenticatedDelayMax bounds the delay of a request without valid credentials.
	unauthenticatedDelayMax = 250 * time.Millisecond
	// timeoutDefault and timeoutMax apply to the header Baton-Timeout-Ms.
	timeoutDefault = 15 * time.Second
	timeoutMax     = time.Minute
	// listenLifeDefault and listenLifeMax apply to the life of a listen token.
	listenLifeDefault = 15 * time.Minute
	listenLifeMax     = time.Hour
)

// limits holds the limits that tests change. docs/reference/http.md lists all limits.
type limits struct {
	bodyTime                 time.Duration // to receive stepBytes of a request's body
	writeTime                time.Duration // to send stepBytes of a response, or of a batch of events
	heartbeat                time.Duration // between the heartbeats of a stream
	unauthenticatedPerSecond int           // requests without valid credentials
	// The bytes of pending are bodies and responses, and those of streams are the views that they hold.
	pending, streams admission.Limits
	// sockets counts the sockets of back ends and their running requests, with their buffers.
	sockets admission.Limits
	// socketCalls counts the calls and queries of handlers apart, so that an app that hangs leaves room for logins.
	socketCalls admission.Limits
}

var defaultLimits = limits{
	bodyTime: 10 * time.Second, writeTime: 10 * time.Second, heartbeat: 4 * time.Second, unauthenticatedPerSecond: 1000,
	pending: admission.Limits{Token: usage(2048, 64), Page: usage(256, 8), Pages: usage(8192, 128), All: usage(16384, 384)},
	streams: admission.Limits{Token: usage(8192, 64), Page: usage(1024, 8), Pages: usage(24576, 128), All: usage(32768, 256)},
	sockets: admission.Limits{Token: usage(4096, 96), All: usage(16384, 192)},

	socketCalls: admission.Limits{Token: usage(1024, 16), All: usage(4096, 32)},
}

func usage(count, mebibytes int) admission.Usage {
	return admission.Usage{Count: count, Bytes: mebibytes << 20}
}

func (l *limits) newUnauthenticatedLimiter() *rate.Limiter {
	return rate.NewLimiter(rate.Limit(l.unauthenticatedPerSecond), l.unauthenticatedPerSecond)
}
