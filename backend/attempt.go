package backend

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/measure/tracing"
)

const (
	// responseBytesMax is more than any response of a node has.
	responseBytesMax = 16 << 20
	// responseTime is the most by which a node's deadline precedes the caller's, so that the node's error arrives in time.
	responseTime = 250 * time.Millisecond
)

// request is a request of the HTTP API, which all its attempts share.
type request struct {
	method  string
	path    string // follows /v1/
	session string // empty for a list
	key     string // the idempotency key of a write
	body    []byte
	// isOfKeys is set if the request does not wake its session, and isQuick if a socket carries it too.
	isOfKeys, isQuick bool
	// handler is the path of a call or query below its session's, unless isQuick is set.
	handler string
	// isOfLogins is set for the requests of [Logins], whose bodies are JSON.
	isOfLogins bool
	// progressed is set whenever an attempt receives bytes of a successful response.
	progressed atomic.Bool
}

func (r *request) contentType() string {
	if r.isOfLogins {
		return "application/json"
	}
	return "application/octet-stream"
}

// attempt is one HTTP exchange with a node. The method run sets its outcome.
type attempt struct {
	node int

	header    http.Header // nil without a response
	body      []byte
	err       error
	temporary bool // another attempt may succeed
	wasSilent bool // its socket has given no response
	// rest is set if a handler is slow to respond on a socket. It waits for the outcome, and may return nil.
	rest func(context.Context) *attempt
}

func (a *attempt) run(ctx context.Context, c *Client, req *request) {
	url := c.urls[a.node]
	resp, body, err := c.exchange(ctx, url, req)
	if err != nil {
		a.err = api.Errorf(api.Unavailable, "cannot reach %s: %w", url, err)
		a.temporary = true
		return
	}
	a.header = resp.Header
	// A web server at a wrong URL may respond to everything with a page, which must not count as a write.
	isData := strings.HasPrefix(resp.Header.Get("Content-Type"), "application/")
	if resp.StatusCode == http.StatusNoContent || resp.StatusCode < http.StatusMultipleChoices && isData {
		a.body = body
		return
	}
	a.fail(c, req, resp.StatusCode, body)
}

// fail sets the outcome of an attempt whose response is an error.
func (a *attempt) fail(c *Client, req *request, status int, body []byte) {
	a.temporary, a.err = decodeError(c.urls[a.node], status, body)
	if !req.isOfLogins {
		return
	}
	if a.retryAfter() > 0 && a.header.Get("Baton-Leader") != "" {
		c.outages.noteLife()
	}
	if api.CodeOf(a.err).Has(api.NoRoom) {
		a.temporary = false // that may last for hours, and the site's worker has other requests to serve
	}
}

// retryAfter returns the delay that the response asks for, or 0.
func (a *attempt) retryAfter() time.Duration {
	seconds, _ := strconv.ParseUint(a.header.Get("Retry-After"), 10, 16) // 0 unless it is a number
	return time.Duration(seconds) * time.Second
}

// exchange sends a request once, and reads the whole response. It follows no redirect. ctx must have a deadline.
func (c *Client) exchange(ctx context.Context, url string, req *request) (*http.Response, []byte, error) {
	out, err := http.NewRequestWithContext(ctx, req.method, url+"/v1/"+req.path, bytes.NewReader(req.body))
	if err != nil {
		return nil, nil, err
	}
	deadline, _ := ctx.Deadline()
	out.Header.Set("Baton-Timeout-Ms", strconv.FormatInt(timeoutOfNode(time.Until(deadline)).Milliseconds(), 10))
	out.Header.Set("Authorization", c.authorization)
	out.Header.Set("Content-Type", req.contentType())
	if req.key != "" {
		out.Header.Set("Idempotency-Key", req.key)
	}
	if parent := tracing.FromContext(ctx); parent != "" {
		out.Header.Set("Traceparent", parent)
	}
	resp, err := c.transport.RoundTrip(out)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	var reader io.Reader = http.MaxBytesReader(nil, resp.Body, responseBytesMax)
	if resp.StatusCode == http.StatusOK {
		reader = progressReader{reader, &req.progressed}
	}
	body, err := io.ReadAll(reader)
	return resp, body, err
}

// timeoutOfNode returns the time that a node gets for a request whose caller has so much time left.
func timeoutOfNode(left time.Duration) time.Duration {
	return max(left-min(left/10, responseTime), time.Millisecond)
}

// progressReader sets a flag after each read.
type progressReader struct {
	reader     io.Reader
	progressed *atomic.Bool
}

func (r progressReader) Read(p []byte) (int, error) {
	defer r.progressed.Store(true)
	return r.reader.Read(p)
}

// decodeError returns the error in a response from a node or from a proxy.
func decodeError(url string, status int, body []byte) (temporary bool, _ error) {
	var e struct {
		Code      string `json:"code"`
		Message   string `json:"message"`
		AppCode   string `json:"app_code"`
		Retryable bool   `json:"retryable"`
	}
	if json.Unmarshal(body, &e) != nil || e.Code == "" {
		// A proxy that is starting has no routes yet, and responds with 404.
		temporary = status >= http.StatusInternalServerError || status == http.StatusNotFound ||
			status == http.StatusRequestTimeout || status == http.StatusTooManyRequests
		return temporary, api.Errorf(api.Unavailable,
			"HTTP status %d from %s is not Baton's response: check the URL, and that your proxy reaches a node", status, url)
	}
	if e.AppCode != "" && e.Message != "" && e.AppCode != e.Message {
		return false, &api.Error{Code: api.ApplicationError, Message: e.AppCode + ": " + e.Message}
	}
	code, ok := api.CodeNamed(e.Code)
	if !ok {
		return e.Retryable, api.Errorf(api.Internal, "%s: %s", e.Code, e.Message)
	}
	return e.Retryable || code == api.RequestTimeout, &api.Error{Code: code, Message: e.Message}
}
