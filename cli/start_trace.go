package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"time"

	"github.com/spf13/pflag"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/baton-cluster/baton/server"
)

// traceFlushTimeout bounds the export of the last spans of a node that stops.
const traceFlushTimeout = 3 * time.Second

// traceFlags are the flags of "start" for OpenTelemetry.
type traceFlags struct {
	endpoint string
	ratio    float64
}

func (t *traceFlags) register(f *pflag.FlagSet) {
	f.StringVar(
		&t.endpoint,
		"trace-endpoint",
		"",
		"send OpenTelemetry traces to this OTLP/HTTP collector, for example http://127.0.0.1:4318 (default: no traces)",
	)
	f.Float64Var(&t.ratio, "trace-ratio", 0.01, "share of the requests without a trace context that begin a trace, 0 to 1")
}

func (t *traceFlags) validate() error {
	if u, err := url.Parse(t.endpoint); t.endpoint != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https") {
		return errors.New("--trace-endpoint must be a URL such as http://127.0.0.1:4318")
	}
	if !(t.ratio >= 0 && t.ratio <= 1) {
		return fmt.Errorf("--trace-ratio must be 0 to 1, not %v", t.ratio)
	}
	return nil
}

// configure gives a node its tracer, unless it has one or tracing is off. It also makes that tracer the
// process's default, for the spans of handlers. The returned function exports the last spans.
func (t *traceFlags) configure(ctx context.Context, config *server.Config, log *slog.Logger) (flush func(), err error) {
	if t.endpoint == "" || config.TracerProvider != nil {
		return func() {}, nil
	}
	u, _ := url.Parse(t.endpoint) // validated
	if u.Path == "" || u.Path == "/" {
		u.Path = "/v1/traces"
	}
	exporter, err := otlptracehttp.New(ctx, otlptracehttp.WithEndpointURL(u.String()))
	if err != nil {
		return nil, localError{fmt.Errorf("--trace-endpoint: %w", err)}
	}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { log.Warn("traces were not exported", "err", err) }))
	// OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES take precedence.
	service, _ := resource.Merge(resource.NewSchemaless(
		attribute.String(
			"service.name",
			"baton",
		),
		attribute.String("service.version", config.Version),
		attribute.String("service.instance.id", config.Name),
	), resource.Environment()) // fails only for conflicting schemas
	// The batcher's queue is bounded: it drops spans, and never blocks a request.
	provider := sdktrace.NewTracerProvider(
		sdktrace.WithBatcher(
			exporter,
		),
		sdktrace.WithResource(service),
		sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(t.ratio))),
	)
	config.TracerProvider = provider
	otel.SetTracerProvider(provider)
	return func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), traceFlushTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			log.Warn("the last traces were not exported", "err", err)
		}
	}, nil
}
