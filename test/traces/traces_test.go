// Package traces_test sends the traces of three node processes to a real OpenTelemetry Collector.
package traces_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// TestMain is also the nodes' program.
func TestMain(m *testing.M) {
	if len(os.Args) < 2 || strings.HasPrefix(os.Args[1], "-") {
		os.Exit(m.Run())
	}
	mux := handlers.NewMux()
	work := handlers.Task(
		mux,
		"work",
		func(*handlers.TaskCtx, int) (int, error) { return 0, nil },
		func(tx *handlers.Tx, _ int, _ error) error {
			return tx.Send(tx.Session(), "note", nil)
		},
	)
	mux.Handle("order", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, work.Start(tx, 0) })
	mux.Handle("note", func(*handlers.Tx, []byte) ([]byte, error) { return nil, nil })
	cli.Main(mux)
}

// startCollector returns the collector's address, and its output once it is ready. It prints a line for each span.
func startCollector(t *testing.T, ctx context.Context, program string) (string, *bufio.Scanner) {
	l, err := net.Listen("tcp", localcluster.HostPort(0))
	rig.Must(t, err)
	rig.Must(t, l.Close())
	cmd := exec.CommandContext(ctx, program, "--config", fmt.Sprintf(`yaml:{
receivers: {otlp: {protocols: {http: {endpoint: %q}}}},
exporters: {debug: {verbosity: normal}},
service: {telemetry: {metrics: {level: none}}, pipelines: {traces: {receivers: [otlp], exporters: [debug]}}}}`, l.Addr()))
	out, err := cmd.StderrPipe()
	rig.Must(t, err)
	rig.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	lines := bufio.NewScanner(out)
	for lines.Scan() && !strings.Contains(lines.Text(), "Everything is ready") {
		t.Log(lines.Text())
	}
	return l.Addr().String(), lines
}

func TestCollectorReceivesWholeTrace(t *testing.T) {
	program := os.Getenv("BATON_COLLECTOR")
	if program == "" {
		t.Skip("needs a collector: make test-traces")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	addr, lines := startCollector(t, ctx, program)
	c, err := localcluster.New("", "", 0)
	rig.Must(t, err)
	defer c.Close()
	c.EnableWeb()
	for _, n := range c.Nodes {
		n.Args = append(n.Args, "--trace-endpoint", "http://"+addr, "--trace-ratio", "0")
	}
	rig.Must(t, c.Run(ctx))
	var token string
	rig.Must(t, c.WithAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		token, _, err = a.CreateAPIToken(ctx, admin.APITokenRequest{Name: "test"})
		return err
	}))

	const traceID = "0123456789abcdef0123456789abcdef"
	req, err := http.NewRequestWithContext(ctx, "POST", c.WebURLs()[0]+"/v1/sessions/cart/calls/order?open", nil)
	rig.Must(t, err)
	req.Header.Set("Authorization", "Bearer "+token)
	req.Header.Set("Traceparent", "00-"+traceID+"-0123456789abcdef-01")
	resp, err := http.DefaultClient.Do(req)
	rig.Must(t, err)
	rig.Must(t, resp.Body.Close())

	want := []string{
		"call order",
		"commit",
		"commit",
		"commit",
		"handler",
		"handler",
		"handler",
		"message note",
		"task work",
		"task_result work",
	}
	var got []string
	for len(got) < len(want) && lines.Scan() {
		if name, _, ok := strings.Cut(lines.Text(), " "+traceID); ok {
			t.Log(lines.Text())
			got = append(got, name)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the collector received %q, want %q", got, want)
	}
}
