package task

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/worker/handler"
)

// startSpan starts the span of an attempt, as a child of the handler that started the task. It returns a
// context with the span, and a function that ends it. tracer may be nil.
func startSpan(ctx context.Context, tracer trace.Tracer, a *handler.TaskAttempt) (context.Context, func(error)) {
	if tracer == nil {
		return ctx, func(error) {}
	}
	ctx, span := tracer.Start(
		tracing.WithParent(ctx, a.Traceparent),
		"task "+a.Name,
		trace.WithSpanKind(trace.SpanKindConsumer),
		trace.WithAttributes(
			attribute.String("baton.session", a.Session),
			attribute.String("baton.task.key", a.Key),
			attribute.Int("baton.task.attempt", int(a.Number)),
		),
	)
	return ctx, func(err error) {
		if err != nil {
			span.SetStatus(codes.Error, handler.ErrorReply(err).GetMessage())
		}
		span.End()
	}
}
