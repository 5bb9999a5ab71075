package worker

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// spanKinds names the spans of requests by their origin.
var spanKinds = [...]string{
	handler.FromClient:        "call",
	handler.FromNode:          "call",
	handler.FromMessage:       "message",
	handler.FromAlarm:         "alarm",
	handler.FromAlarmFailure:  "alarm_failure",
	handler.FromUndeliverable: "undeliverable",
	handler.FromTaskResult:    "task_result",
	handler.FromJoin:          "join",
	handler.FromLeave:         "leave",
	handler.FromExpiry:        "expiry",
	handler.FromUpgrade:       "upgrade",
	handler.FromStream:        "stream",
}

// requestSpan is the trace span of one run of a request. The span of a call has the child spans "handler" and "commit".
// startHandler and endHandler accept a nil receiver, so a request that is not traced costs only a nil check.
type requestSpan struct {
	tracer trace.Tracer
	ctx    context.Context // carries the span, as the parent of the child spans
	span   trace.Span
	child  trace.Span // the running child, or nil
	cmd    int        // index of the request's command in its batch
}

// startSpan starts the span of a request's run. It returns nil if the run is not traced.
func (w *Worker) startSpan(kind string, r *request, f *handler.Fence) *requestSpan {
	if w.cfg.Tracer == nil || r.bypassesApplication() {
		return nil
	}
	method := wire.Clip(r.method, wire.MethodBytesMax)
	ctx, span := w.cfg.Tracer.Start(
		tracing.WithParent(context.Background(), r.traceparent),
		kind+" "+method,
		trace.WithSpanKind(trace.SpanKindServer),
	)
	r.caller.span = span // also if it is not sampled, so that the handler's own spans follow that decision
	if !span.IsRecording() {
		return nil
	}
	span.SetAttributes(
		attribute.String("baton.session", f.Session), attribute.String("baton.method", method),
		attribute.Int64("baton.epoch", int64(f.Epoch)), attribute.String("baton.identity", f.Identity),
	)
	return &requestSpan{tracer: w.cfg.Tracer, ctx: ctx, span: span}
}

// startHandler starts the child span "handler", and makes it the current span in the handler's context.
func (t *requestSpan) startHandler(r *request) {
	if t != nil {
		_, t.child = t.tracer.Start(t.ctx, "handler")
		r.caller.span = t.child
	}
}

// endHandler ends the child span "handler". A nil reply means that the request has no outcome and will run again, so
// the request's own span ends too. Otherwise that span joins the batch, and ends with the commit.
func (t *requestSpan) endHandler(b *batch, reply *wire.Reply) {
	if t == nil {
		return
	}
	endSpan(t.child, reply.GetCode(), reply.GetMessage())
	t.child = nil
	if reply == nil {
		t.span.AddEvent("not run here: the request runs again")
		t.span.End()
		return
	}
	markError(t.span, reply.GetCode(), reply.GetMessage())
	t.cmd, b.spans = len(b.cmds), append(b.spans, t)
}

// endQuery ends the span of a query.
func (t *requestSpan) endQuery(err error) {
	code, text := wire.Code_OK, ""
	if err != nil {
		code, text = handler.ClassifyError(err)
	}
	endSpan(t.span, code, text)
}

// requestSpans are the spans of a batch's requests.
type requestSpans []*requestSpan

// after returns the spans of the requests that remain in a batch once its first commands have been committed early, and
// renumbers them. The argument is the number of those commands.
func (spans requestSpans) after(n int) (rest requestSpans) {
	for _, t := range spans {
		if t.cmd >= n {
			t.cmd, rest = t.cmd-n, append(rest, t)
		}
	}
	return rest
}

func (spans requestSpans) startCommit(commands int) {
	for _, t := range spans {
		_, t.child = t.tracer.Start(t.ctx, "commit", trace.WithAttributes(attribute.Int("baton.commands", commands)))
	}
}

// endCommit ends the spans of a batch's requests, with the status of the log's results or of its error. Both are nil if
// nothing was proposed.
func (spans requestSpans) endCommit(res []*wire.Result, err error) {
	for _, t := range spans {
		code := wire.CodeOf(err)
		if t.cmd < len(res) {
			code = res[t.cmd].GetCode()
		}
		if t.child != nil {
			endSpan(t.child, code, "")
		}
		endSpan(t.span, code, "")
	}
}

func endSpan(span trace.Span, code wire.Code, text string) {
	markError(span, code, text)
	span.End()
}

func markError(span trace.Span, code wire.Code, text string) {
	if code != wire.Code_OK {
		span.SetAttributes(attribute.String("error.type", code.Label()))
		span.SetStatus(codes.Error, text)
	}
}

// Traceparent returns the W3C trace context that the messages and tasks of this handler carry along. It is empty unless
// the handler's span is sampled, so that other requests do not enlarge the log.
func (run *handlerRun) Traceparent() string {
	if span := run.req.caller.span; span != nil && span.SpanContext().IsSampled() {
		return tracing.FromContext(trace.ContextWithSpan(context.Background(), span))
	}
	return ""
}
