package server_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// spanPaths returns the ended spans of a trace, each as the names from the root, sorted. An error adds "!".
func spanPaths(spans []sdktrace.ReadOnlySpan, id trace.TraceID) (paths []string) {
	byID := map[trace.SpanID]sdktrace.ReadOnlySpan{}
	for _, s := range spans {
		if s.SpanContext().TraceID() == id {
			byID[s.SpanContext().SpanID()] = s
		}
	}
	for _, s := range byID {
		path := s.Name()
		if s.Status().Code == codes.Error {
			path += "!"
		}
		for p := byID[s.Parent().SpanID()]; p != nil; p = byID[p.Parent().SpanID()] {
			path = p.Name() + "/" + path
		}
		paths = append(paths, path)
	}
	slices.Sort(paths)
	return paths
}

// TestTraces follows requests through handler, commit, task and message.
func TestTraces(t *testing.T) {
	t.Parallel()
	ctx, spans := rig.Context(t), tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	tracer, mux := provider.Tracer("test"), handlers.KV()
	work := handlers.Task(mux, "work", func(t *handlers.TaskCtx, _ int) (int, error) {
		_, span := tracer.Start(t, "model")
		span.End()
		return 0, nil
	}, func(*handlers.Tx, int, error) error { return nil })
	mux.Handle("order", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		_, span := tracer.Start(tx.Context(), "database")
		span.End()
		if err := tx.Send("other", "note", nil); err != nil {
			return nil, err
		}
		return nil, work.Start(tx, 0)
	})
	mux.Handle("note", func(*handlers.Tx, []byte) ([]byte, error) { return nil, nil })
	c := startCluster(
		t,
		testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Mux, cfg.TracerProvider, cfg.Web = mux, provider, &server.Web{} }},
	)
	_, _, err := c.Nodes[0].OpenSession(ctx, server.SessionOptions{ID: "other"})
	rig.Must(t, err)
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "cart"})
	rig.Must(t, err)
	token, _, err := c.Admin().CreateAPIToken(ctx, admin.APITokenRequest{Name: "test"})
	rig.Must(t, err)

	traced, root := tracer.Start(ctx, "client")
	_, err = s.Call(traced, "order", nil)
	rig.Must(t, err)
	_, err = c.Nodes[1].Query(traced, "cart", "echo", nil)
	rig.Must(t, err)
	req, err := http.NewRequestWithContext(ctx, "POST", "http://"+c.User[2]+"/v1/sessions/cart/calls/missing", nil)
	rig.Must(t, err)
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set(tracing.Header, tracing.FromContext(traced))
	resp, err := http.DefaultClient.Do(req)
	rig.Must(t, err)
	rig.Must(t, resp.Body.Close())
	root.End()

	want := strings.Split(`client
client/call missing!
client/call missing/commit
client/call missing/handler!
client/call order
client/call order/commit
client/call order/handler
client/call order/handler/database
client/call order/handler/message note
client/call order/handler/message note/commit
client/call order/handler/message note/handler
client/call order/handler/task work
client/call order/handler/task work/model
client/call order/handler/task_result work
client/call order/handler/task_result work/commit
client/call order/handler/task_result work/handler
client/query echo`, "\n")
	var got []string
	rig.Eventually(t, "all spans", func() bool {
		got = spanPaths(spans.Ended(), root.SpanContext().TraceID())
		return len(got) >= len(want)
	})
	if !slices.Equal(got, want) {
		t.Errorf("the spans are\n%s", strings.Join(got, "\n"))
	}
}
