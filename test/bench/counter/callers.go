// Package counter is the workload of the HTTP benchmarks: counters in TypeScript, and calls with idempotency keys.
package counter

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/test/bench/harness"
)

const (
	// attemptTimeout is how long a caller waits for a node, and retryDelay how long it then waits
	// before it repeats the call at the next node.
	attemptTimeout = 2 * time.Second
	retryDelay     = 10 * time.Millisecond
)

// RefusedError is a response whose status is no success.
type RefusedError struct {
	Code string // Baton's code, if the body has one
	text string
}

func (e RefusedError) Error() string { return e.text }

// Endpoint is the address of the counter's method at one node.
type Endpoint struct {
	URLPrefix, URLSuffix string // the counter's key goes between them
	Token                string // empty: no authorization
	// IsAction selects the format of Rivet's actions, which get the idempotency key as an argument.
	IsAction bool
}

// add adds 1 to a counter in one attempt, and returns the total and the response's header.
func (e Endpoint) add(ctx context.Context, client *http.Client, key, idempotencyKey string) (total int64, _ http.Header, err error) {
	header := http.Header{"Idempotency-Key": {idempotencyKey}}
	if e.Token != "" {
		header.Set("Authorization", "Bearer "+e.Token)
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	input := "1"
	var reply any = &total
	if e.IsAction {
		input = fmt.Sprintf(`{"args":[1,%q]}`, idempotencyKey)
		reply = &struct{ Output *int64 }{&total}
	}
	body, header, err := send(ctx, client, http.MethodPost, e.URLPrefix+key+e.URLSuffix, header, input)
	if err == nil {
		err = json.Unmarshal(body, reply)
	}
	return total, header, err
}

// SendJSON returns the body of a successful response.
func SendJSON(ctx context.Context, client *http.Client, method, url string, header http.Header, body string) ([]byte, error) {
	reply, _, err := send(ctx, client, method, url, header, body)
	return reply, err
}

func send(ctx context.Context, client *http.Client, method, url string, header http.Header, body string) ([]byte, http.Header, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	req.Header = header
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	reply, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode/100 != 2 {
		refusal := RefusedError{text: fmt.Sprintf("%s: %s: %s", url, resp.Status, reply)}
		_ = json.Unmarshal(reply, &refusal)
		err = refusal
	}
	return reply, resp.Header, err
}

// A counter has one caller, so each reply must be the previous reply plus 1.
type counter struct {
	key   string
	node  int   // index of the endpoint that gets the next attempt
	total int64 // the previous reply
}

// Callers call a fixed set of counters, which begin at 0. Like the SDKs' back ends, they call a counter's owner once a
// response has named it. Other systems name none, so each caller then stays at its endpoint.
type Callers struct {
	client    *http.Client
	endpoints []Endpoint
	counters  []counter
	nodes     sync.Map // the index of an endpoint, by the id of its node
	// Calls counts the calls that have returned, and Retries their failed attempts.
	Calls, Retries atomic.Int64
}

// NewCallers returns a caller for each key. They take the endpoints in turn.
func NewCallers(endpoints []Endpoint, keys []string) *Callers {
	c := &Callers{client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: len(keys)}}, endpoints: endpoints}
	for i, key := range keys {
		c.counters = append(c.counters, counter{key: key, node: i % len(endpoints)})
	}
	return c
}

// Load returns the callers as a load with a rate, which may be 0. It fails if a call is lost or doubled.
func (c *Callers) Load(rate int) harness.Load {
	return harness.Load{Clients: len(c.counters), Rate: rate, Do: c.call}
}

// CallEach calls each counter once, which reveals a loss of its earlier calls.
func (c *Callers) CallEach(ctx context.Context) error {
	for i := range c.counters {
		if err := c.call(ctx, i); err != nil {
			return err
		}
	}
	return nil
}

// Close closes the connections.
func (c *Callers) Close() { c.client.CloseIdleConnections() }

// call adds 1 to a counter, with retries at the other nodes, and checks the reply.
func (c *Callers) call(ctx context.Context, i int) error {
	counter := &c.counters[i]
	idempotencyKey := rand.Text()
	var total int64
	var header http.Header
	if err := harness.Retry(ctx, retryDelay, func(ctx context.Context) (err error) {
		total, header, err = c.endpoints[counter.node].add(ctx, c.client, counter.key, idempotencyKey)
		if err != nil {
			c.Retries.Add(1)
			counter.node = (counter.node + 1) % len(c.endpoints)
		}
		return err
	}); err != nil {
		return err
	}
	c.followOwner(counter, header)
	c.Calls.Add(1)
	counter.total++
	if total != counter.total {
		return fmt.Errorf("a call was lost or doubled: the counter %s is %d after %d calls", counter.key, total, counter.total)
	}
	return nil
}

// followOwner directs a counter's next call to the owner that a response has named, if the owner's endpoint is known.
func (c *Callers) followOwner(counter *counter, response http.Header) {
	node := response.Get("Baton-Node")
	if node == "" {
		return
	}
	c.nodes.LoadOrStore(node, counter.node)
	if index, ok := c.nodes.Load(response.Get("Baton-Owner")); ok {
		counter.node = index.(int)
	}
}

// AwaitEndpoints returns when each endpoint has served a call.
func AwaitEndpoints(ctx context.Context, endpoints []Endpoint) error {
	for _, e := range endpoints {
		if err := harness.Retry(ctx, 100*time.Millisecond, func(ctx context.Context) error {
			_, _, err := e.add(ctx, http.DefaultClient, "probe", rand.Text())
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}
