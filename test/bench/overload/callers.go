package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"io"
	"net/http"
	"strings"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/nodes"
)

// benchmark is one path for calls, and one bottleneck.
type benchmark struct {
	name string
	call func(c *callers, ctx context.Context, session int, method string) error
	// method is "count" for a plain write, "hash" for a costly handler in Go, or "work" for one in the app.
	method string
	// clients is how many calls in flight use the whole capacity.
	clients int
}

var benchmarks = []benchmark{
	{"go-plain", (*callers).callWithGo, "count", 256},
	{"go-go", (*callers).callWithGo, "hash", 12},
	{"go-app", (*callers).callWithGo, "work", 12},
	{"page-go", (*callers).callFromPage, "hash", 12},
	{"page-app", (*callers).callFromPage, "work", 12},
	{"http-go", (*callers).callOverHTTP, "hash", 12},
	{"http-app", (*callers).callOverHTTP, "work", 12},
}

func listBenchmarks() (names []string) {
	for _, b := range benchmarks {
		names = append(names, b.name)
	}
	return names
}

// hashRounds takes some milliseconds.
const hashRounds = 10_000

// newApp returns the nodes' handlers.
func newApp() *handlers.Mux {
	mux := handlers.NewMux()
	handlers.Handle(mux, baton.Method[int64, int64]("count"), func(tx *handlers.Tx, amount int64) (int64, error) {
		return tx.Incr("count", amount)
	})
	handlers.Handle(mux, baton.Method[int64, int64]("hash"), func(tx *handlers.Tx, amount int64) (int64, error) {
		var sum [sha256.Size]byte
		for range hashRounds {
			sum = sha256.Sum256(sum[:])
		}
		return tx.Incr("count", amount+int64(sum[0]))
	})
	return mux
}

// callers add no retries to those of the clients. A refusal is an error with baton.CodeOverloaded.
type callers struct {
	sessions  []*baton.Session
	endpoints []counter.Endpoint
	http      *http.Client
	pages     *pages // nil unless a benchmark of pages runs
}

func newCallers(sessions *nodes.Sessions, endpoints []counter.Endpoint) *callers {
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: len(sessions.All)}}
	return &callers{sessions: sessions.All, endpoints: endpoints, http: client}
}

func (c *callers) callWithGo(ctx context.Context, session int, method string) error {
	_, err := c.sessions[session].Call(ctx, method, []byte("1"))
	return err
}

func (c *callers) callFromPage(ctx context.Context, session int, method string) error {
	return c.pages.call(ctx, session, method)
}

// callOverHTTP reaches the session's owner with a third of the calls, as behind a load balancer.
func (c *callers) callOverHTTP(ctx context.Context, session int, method string) error {
	e := c.endpoints[session/len(c.endpoints)%len(c.endpoints)]
	url := e.URLPrefix + strings.TrimPrefix(c.sessions[session].ID(), counter.Type+":") + "/calls/" + method
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader("1"))
	if err != nil {
		return err
	}
	req.Header = http.Header{
		"Authorization":   {"Bearer " + e.Token},
		"Content-Type":    {"application/json"},
		"Idempotency-Key": {rand.Text()},
	}
	resp, err := c.http.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	switch {
	case err != nil, resp.StatusCode == http.StatusOK:
		return err
	case resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != "":
		return baton.ErrOverloaded
	}
	return &baton.Error{Code: baton.CodeInternal, Message: string(body)}
}
