package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/test/jepsen-lite/proc"
)

const (
	// attemptTimeout is how long a caller waits for a node, and retryDelay how long it then waits
	// before it repeats the call at the next node.
	attemptTimeout = 2 * time.Second
	retryDelay     = 10 * time.Millisecond
	// giveUpAfter bounds a call with all its retries, and each step of a system's start.
	giveUpAfter = time.Minute
)

// endpoint is the address of the counter's method at one node.
type endpoint struct {
	urlPrefix, urlSuffix string // the counter's key goes between them
	token                string // empty: no authorization
}

// add adds 1 to a counter in one attempt, and returns the total.
func (e endpoint) add(ctx context.Context, client *http.Client, key, idempotencyKey string) (total int64, err error) {
	header := http.Header{"Idempotency-Key": {idempotencyKey}}
	if e.token != "" {
		header.Set("Authorization", "Bearer "+e.token)
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	body, err := postJSON(ctx, client, e.urlPrefix+key+e.urlSuffix, header, "1")
	if err == nil {
		err = json.Unmarshal(body, &total)
	}
	return total, err
}

func postJSON(ctx context.Context, client *http.Client, url string, header http.Header, body string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	reply, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s: %s: %s", url, resp.Status, reply)
	}
	return reply, err
}

// retryUntil calls try until it succeeds, for at most giveUpAfter. It returns the last error.
func retryUntil(ctx context.Context, delay time.Duration, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, giveUpAfter)
	defer cancel()
	return proc.Poll(ctx, delay, func() error { return try(ctx) })
}

type callCounts struct{ calls, retries, lost, doubled int64 }

// A counter has one caller, so each reply must be the previous reply plus 1.
type counter struct {
	key   string
	node  int   // index of the endpoint that gets the next attempt
	total int64 // the previous reply
	callCounts
}

// sample is a call that has returned.
type sample struct {
	end     time.Time
	latency time.Duration
}

// load calls a fixed set of counters. They keep their totals from one run to the next.
type load struct {
	client    *http.Client
	endpoints []endpoint
	counters  []counter
}

func newLoad(endpoints []endpoint, keys int) *load {
	l := &load{client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: keys}}, endpoints: endpoints}
	for i := range keys {
		l.counters = append(l.counters, counter{key: strconv.Itoa(i)})
	}
	return l
}

// awaitNodes returns when each node has served a call.
func (l *load) awaitNodes(ctx context.Context) error {
	for _, e := range l.endpoints {
		if err := retryUntil(ctx, 100*time.Millisecond, func(ctx context.Context) error {
			_, err := e.add(ctx, l.client, "probe", rand.Text())
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// run calls all counters while during runs, with a pause after each call. Each counter gets one more
// call after during has returned, which reveals a loss of its earlier calls. No call is abandoned.
func (l *load) run(ctx context.Context, pause time.Duration, during func(context.Context) error) ([]sample, error) {
	var stopping atomic.Bool
	samples := make([][]sample, len(l.counters))
	callers, ctx := errgroup.WithContext(ctx)
	for i := range l.counters {
		c := &l.counters[i]
		c.node = i % len(l.endpoints)
		callers.Go(func() error {
			delay := pause * time.Duration(i) / time.Duration(len(l.counters)) // spreads the callers
			for last := false; !last; delay = pause {
				if err := sleep(ctx, delay); err != nil {
					return err
				}
				last = stopping.Load()
				begin := time.Now()
				if err := l.call(ctx, c); err != nil {
					return err
				}
				samples[i] = append(samples[i], sample{time.Now(), time.Since(begin)})
			}
			return nil
		})
	}
	callers.Go(func() error {
		defer stopping.Store(true)
		return during(ctx)
	})
	err := callers.Wait()
	return slices.Concat(samples...), err
}

// call adds 1 to c, with retries at the other nodes, and checks the reply.
func (l *load) call(ctx context.Context, c *counter) error {
	idempotencyKey := rand.Text()
	return retryUntil(ctx, retryDelay, func(ctx context.Context) error {
		total, err := l.endpoints[c.node].add(ctx, l.client, c.key, idempotencyKey)
		if err != nil {
			c.retries++
			c.node = (c.node + 1) % len(l.endpoints)
			return err
		}
		if excess := total - (c.total + 1); excess > 0 {
			c.doubled += excess
		} else {
			c.lost -= excess
		}
		c.calls++
		c.total = total
		return nil
	})
}

// counts returns the sums over all counters and runs. No run may be in progress.
func (l *load) counts() (sum callCounts) {
	for _, c := range l.counters {
		sum = callCounts{sum.calls + c.calls, sum.retries + c.retries, sum.lost + c.lost, sum.doubled + c.doubled}
	}
	return sum
}
