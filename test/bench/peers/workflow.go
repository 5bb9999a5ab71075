package main

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// In the part "workflow", an operation starts a workflow of ten empty steps by an HTTP call with an idempotency key,
// and ends when the caller has the workflow's result. Both systems commit each step before the next begins.

// workflowResult is the JSON of each workflow's result: the number of its steps.
const workflowResult = "10"

// compareWorkflows runs the part "workflow", if it and Restate are selected.
func compareWorkflows(ctx context.Context, r *harness.Run) error {
	if !slices.Contains(*parts, "workflow") || !slices.Contains(*peers, "restate") {
		return nil
	}
	baton := harness.Side{Name: "baton", Turn: func(ctx context.Context) (harness.Figures, error) {
		s := &batonSystem{file: "test/bench/peers/workflow.ts"}
		return runSystem(ctx, s, func() (harness.Figures, error) { return measureBatonWorkflows(ctx, r.Options, s) })
	}}
	restate := harness.Side{Name: "restate", Turn: func(ctx context.Context) (harness.Figures, error) {
		s := &restateSystem{}
		return runSystem(ctx, s, func() (harness.Figures, error) { return measureRestateWorkflows(ctx, r.Options, s) })
	}}
	return r.Compare(ctx, "workflow_beside_restate", baton, restate)
}

func measureWorkflows(ctx context.Context, o harness.Options, s system, run harness.Operation) (harness.Figures, error) {
	return o.Measure(ctx, harness.Load{Clients: *keyCount, Do: run}, withTotal(s.meters()), harness.ClientMeter())
}

// measureBatonWorkflows gives each caller a session, whose pushes it follows.
func measureBatonWorkflows(ctx context.Context, o harness.Options, s *batonSystem) (harness.Figures, error) {
	endpoints, keys := s.endpoints(), listKeys()
	callers := counter.NewCallers(endpoints, keys)
	defer callers.Close()
	if err := callers.CallEach(ctx); err != nil { // opens the sessions
		return nil, err
	}
	var streams []*bufio.Reader
	for i, key := range keys {
		stream, err := followPushes(ctx, endpoints[i%len(endpoints)], key)
		if err != nil {
			return nil, err
		}
		defer stream.Close()
		streams = append(streams, bufio.NewReader(stream))
		if err := awaitResult(streams[i]); err != nil {
			return nil, err
		}
	}
	start := callers.Load(0).Do
	return measureWorkflows(ctx, o, s, func(ctx context.Context, i int) error {
		if err := start(ctx, i); err != nil {
			return err
		}
		return awaitResult(streams[i])
	})
}

// followPushes returns the server-sent events of a session, from its first push.
func followPushes(ctx context.Context, e counter.Endpoint, key string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.URLPrefix+key+"/pushes?after=0", nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+e.Token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

// awaitResult reads events up to the next push, which must have a workflow's result.
func awaitResult(events *bufio.Reader) error {
	for {
		line, err := events.ReadString('\n')
		data, isData := strings.CutPrefix(strings.TrimSpace(line), "data: ")
		switch {
		case err != nil:
			return fmt.Errorf("the pushes have ended with %q: %w", line, err)
		case !isData || data == "{}": // a heartbeat or a position
		case data == `{"topic":"ended","value":`+workflowResult+`}`:
			return nil
		default:
			return fmt.Errorf("a workflow has ended with %s", data)
		}
	}
}

// measureRestateWorkflows spreads the callers over the nodes. The response to a call has the workflow's result.
func measureRestateWorkflows(ctx context.Context, o harness.Options, s *restateSystem) (harness.Figures, error) {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: *keyCount}}
	defer client.CloseIdleConnections()
	run := func(ctx context.Context, i int) error {
		url := loopbackURL(s.nodes[i%len(s.nodes)].ingressPort) + "/steps/run"
		header := http.Header{"Idempotency-Key": {rand.Text()}}
		var result []byte
		err := harness.Retry(ctx, 100*time.Millisecond, func(ctx context.Context) (err error) {
			result, err = counter.SendJSON(ctx, client, http.MethodPost, url, header, "null")
			return err
		})
		if string(result) != workflowResult {
			return cmp.Or(err, fmt.Errorf("a workflow has ended with %s", result))
		}
		return err
	}
	if err := counter.AwaitEndpoints(ctx, s.endpoints()); err != nil {
		return nil, err
	}
	return measureWorkflows(ctx, o, s, run)
}
