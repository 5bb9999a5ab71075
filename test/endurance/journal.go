package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"github.com/baton-cluster/baton"
)

// journal is a session with a list. It has one writer, which knows every item.
type journal struct {
	id        string
	itemBytes int
	length    int
}

// caller is a way to a journal's session.
type caller interface {
	Call(ctx context.Context, method string, input []byte) (baton.Reply, error)
	Query(ctx context.Context, method string, input []byte, _ ...baton.QueryOption) (baton.Reply, error)
}

// item returns the item with the number n, which is a random JSON string.
func (j *journal) item(n int) []byte {
	random := make([]byte, j.itemBytes*3/4)
	_, _ = rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, j.id, "/", n))).Read(random)
	item, _ := json.Marshal(random)
	return item
}

// grow appends an item, and reads a random one.
func (j *journal) grow(ctx context.Context, c caller) error {
	j.length++
	reply, err := c.Call(ctx, "append", j.item(j.length))
	if err != nil || string(reply.Payload) != strconv.Itoa(j.length) {
		return fmt.Errorf("item %d of %s has got the number %q: %v", j.length, j.id, reply.Payload, err)
	}
	return j.check(ctx, c, 1+rand.IntN(j.length))
}

func (j *journal) check(ctx context.Context, c caller, n int) error {
	reply, err := c.Query(ctx, "item", fmt.Append(nil, n))
	if err != nil || !bytes.Equal(reply.Payload, j.item(n)) {
		return fmt.Errorf("item %d of %s is %.200q: %v", n, j.id, reply.Payload, err)
	}
	return nil
}

func (j *journal) checkAll(ctx context.Context, c caller) (err error) {
	for n := 1; n <= j.length && err == nil; n++ {
		err = j.check(ctx, c, n)
	}
	return err
}

// httpCaller calls a session at random nodes, and retries with the same idempotency key.
type httpCaller struct {
	urls           []string
	token, session string
}

var httpClient = http.Client{Timeout: 10 * time.Second}

func (h httpCaller) Call(ctx context.Context, method string, input []byte) (baton.Reply, error) {
	return h.post(ctx, "/calls/"+method+"?open", input)
}

func (h httpCaller) Query(ctx context.Context, method string, input []byte, _ ...baton.QueryOption) (baton.Reply, error) {
	return h.post(ctx, "/queries/"+method, input)
}

func (h httpCaller) post(ctx context.Context, path string, input []byte) (reply baton.Reply, err error) {
	header := http.Header{"Authorization": {"Bearer " + h.token}, "Idempotency-Key": {fmt.Sprint(rand.Uint64())}}
	err = retry(ctx, func() error {
		req, err := http.NewRequestWithContext(
			ctx,
			"POST",
			h.urls[rand.IntN(len(h.urls))]+"/v1/sessions/"+h.session+path,
			bytes.NewReader(input),
		)
		if err != nil {
			return err
		}
		req.Header = header
		resp, err := httpClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		reply.Payload = bytes.TrimSpace(body)
		if resp.StatusCode >= 500 || resp.StatusCode == http.StatusTooManyRequests {
			return fmt.Errorf("%s: %s", resp.Status, body)
		}
		return err // the caller finds other errors in the payload
	})
	return reply, err
}
