package paths

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
)

// attemptTime is how long the plain HTTP client waits for a node while it has another.
const attemptTime = 2 * time.Second

// httpClient does what docs/reference/http.md tells a page without a library to do.
type httpClient struct {
	login
	http *http.Client
	turn atomic.Int64 // selects the node
	life atomic.Value // of a login, which has a client of its own: the header Baton-Life
}

func dialHTTP(t *testing.T, _ *cluster, l login) client {
	c := &httpClient{login: l, http: &http.Client{Transport: &http.Transport{}}}
	t.Cleanup(c.http.CloseIdleConnections)
	return c
}

// repeat sends a request until consume succeeds, or fails with a refusal that a repeat would get too.
func (c *httpClient) repeat(ctx context.Context, method, path string, header http.Header, body any, consume func(io.Reader) error) error {
	payload, _ := json.Marshal(body)
	header.Set("Baton-Credentials", c.credentials)
	for addrs := c.addrs(); ; time.Sleep(50 * time.Millisecond) {
		turn := c.turn.Load()
		req, err := http.NewRequest(method, "http://"+addrs[int(turn)%len(addrs)]+"/v1/sessions/"+path, bytes.NewReader(payload))
		if err != nil {
			return err
		}
		req.Header = header.Clone()
		if life, ok := c.life.Load().(string); ok {
			req.Header.Set("Baton-Life", life)
		}
		final, err := c.attempt(ctx, req, consume)
		if final || ctx.Err() != nil {
			return err
		}
		c.turn.CompareAndSwap(turn, turn+1)
	}
}

func (c *httpClient) attempt(ctx context.Context, req *http.Request, consume func(io.Reader) error) (final bool, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(attemptTime, cancel)
	if c.spare == "" {
		silence.Stop()
	}
	resp, err := c.http.Do(req.WithContext(ctx))
	silence.Stop()
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	if life := resp.Header.Get("Baton-Life"); life != "" {
		c.life.Store(life)
	}
	if resp.StatusCode >= http.StatusBadRequest {
		text, _ := io.ReadAll(resp.Body)
		return resp.StatusCode <= http.StatusInternalServerError, parseRefusal(text)
	}
	err = consume(resp.Body)
	_, refused := errors.AsType[refusal](err)
	return err == nil || refused, err
}

func parseRefusal(text []byte) refusal {
	var e struct{ Code, Message string }
	_ = json.Unmarshal(text, &e)
	return refusal{e.Code, e.Message}
}

func (c *httpClient) open(ctx context.Context, id string) error {
	return c.repeat(
		ctx,
		http.MethodPut,
		url.PathEscape(id),
		http.Header{"Idempotency-Key": {rand.Text()}},
		struct{}{},
		func(io.Reader) error { return nil },
	)
}

func (c *httpClient) session(id string, secret []byte) session {
	if secret == nil {
		own := &httpClient{login: c.login, http: c.http}
		return httpSession{client: own, path: url.PathEscape(id)}
	}
	return httpSession{
		client: c,
		path:   url.PathEscape(id),
		bearer: "Bearer " + baton.Ticket(id, secret),
		tab:    hex.EncodeToString([]byte(rand.Text()[:16])),
	}
}

type httpSession struct {
	client       *httpClient
	path, bearer string
	tab          string // the header Baton-Tab, if any
}

func (s httpSession) post(ctx context.Context, path string, header http.Header, in input) (out output, err error) {
	header.Set("Authorization", s.bearer)
	header.Set("Baton-Tab", s.tab)
	err = s.client.repeat(ctx, http.MethodPost, s.path+path, header, in, func(r io.Reader) error { return json.NewDecoder(r).Decode(&out) })
	return out, err
}

func (s httpSession) call(ctx context.Context, method string, in input) (output, error) {
	if s.bearer == "" {
		method += "?open"
	}
	return s.post(ctx, "/calls/"+methodOf(s.path, method), http.Header{"Idempotency-Key": {rand.Text()}}, in)
}

func (s httpSession) query(ctx context.Context, method string, in input) (output, error) {
	return s.post(ctx, "/queries/"+methodOf(s.path, method), http.Header{}, in)
}

func (s httpSession) listen(ctx context.Context, deliver func(event)) error {
	header := http.Header{"Authorization": {s.bearer}, "Baton-Tab": {s.tab}}
	return s.client.repeat(ctx, http.MethodGet, s.path+"/pushes", header, nil, func(r io.Reader) error {
		fields := map[string]string{}
		for lines := bufio.NewScanner(r); lines.Scan(); {
			name, value, _ := strings.Cut(lines.Text(), ": ")
			if name == "" && value == "quota_exceeded" { // an EventSource would go on trying
				return refusal{code: value}
			}
			fields[name] = value
			if lines.Text() != "" {
				continue
			}
			if id := fields["id"]; id != "" {
				header.Set("Last-Event-ID", id)
			}
			var push struct{ Value int }
			data := []byte(fields["data"])
			switch fields["event"] {
			case "end":
				return parseRefusal(data)
			case "gap":
				deliver(event{gap: true})
			case "":
				if json.Unmarshal(data, &push) == nil {
					deliver(event{n: push.Value})
				}
			}
			clear(fields)
		}
		return io.ErrUnexpectedEOF
	})
}

func (httpSession) leave(context.Context) error { return nil }
