// Package tracing carries OpenTelemetry's span contexts in requests, messages and tasks, as the value of
// the header traceparent (W3C Trace Context, section 3.2). The header tracestate is not carried.
package tracing

import (
	"context"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

const (
	// Scope is the instrumentation scope of Baton's spans.
	Scope = "github.com/baton-cluster/baton"
	// Header is the name of the HTTP header.
	Header = "traceparent"
)

// FromContext returns the traceparent of the span in ctx, or "". Without a span it allocates nothing.
func FromContext(ctx context.Context) string {
	if !trace.SpanContextFromContext(ctx).IsValid() {
		return ""
	}
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	return carrier[Header]
}

// WithParent returns ctx with the remote span that a traceparent names. It ignores an invalid traceparent.
func WithParent(ctx context.Context, traceparent string) context.Context {
	if traceparent == "" {
		return ctx
	}
	return propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{Header: traceparent})
}
