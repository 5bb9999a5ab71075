package httpapi_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

const allowedOrigin = "https://shop.example"

// cluster is a real cluster. Its client checks every response against the OpenAPI file.
type cluster struct {
	nodes []*server.Node
	disks []fillableDisk
	admin *admin.Client
	token string // of a back end, for all sessions
	http  *http.Client
	spec  *openapi3.T
	// The method "block" sends to blocked, and then waits for release.
	blocked, release chan struct{}
	// waiting counts the runs of the query "wait", which returns when its caller gives up.
	waiting atomic.Int64

	mu        sync.Mutex
	succeeded map[string]bool // by operation id
}

func (c *cluster) newMux() *handlers.Mux {
	mux := handlers.KV()
	mux.Handle("add", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		n, err := tx.Incr("n", 1)
		reply := strconv.AppendInt(nil, n, 10)
		return reply, errors.Join(err, tx.Push(append([]byte("count\n"), reply...)))
	})
	mux.Handle("whoami", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return json.Marshal(tx.Identity().Name) })
	mux.Handle("bytes", func(*handlers.Tx, []byte) ([]byte, error) { return []byte{0xff}, nil })
	mux.Handle("refuse", func(*handlers.Tx, []byte) ([]byte, error) { return nil, baton.AppError("sold_out", "no tea") })
	mux.Handle("fail", func(*handlers.Tx, []byte) ([]byte, error) { return nil, errors.New("broken") })
	mux.Handle("finish", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		return nil, errors.Join(tx.Push([]byte("bye")), tx.Destroy())
	})
	mux.HandleInternal("secret", func(*handlers.Tx, []byte) ([]byte, error) { return nil, nil })
	mux.Handle("block", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		select {
		case c.blocked <- struct{}{}:
			<-c.release
		case <-tx.Context().Done():
		}
		return nil, nil
	})
	mux.HandleRead("ping", func(*handlers.View, []byte) ([]byte, error) { return nil, nil })
	mux.HandleRead("wait", func(v *handlers.View, _ []byte) ([]byte, error) {
		c.waiting.Add(1)
		defer c.waiting.Add(-1)
		<-v.Context().Done()
		return nil, nil
	})
	handleLogins(mux)
	return mux
}

// authorize takes the credentials as the user's name. Anonymous pages open no sessions.
func authorize(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
	if len(r.Credentials) == 0 && !r.Resume {
		return handlers.Identity{}, errors.New("log in first")
	}
	return handlers.Identity{Name: string(r.Credentials)}, nil
}

func startCluster(t *testing.T, size int) *cluster {
	ctx := rig.Context(t)
	c := &cluster{
		http: &http.Client{Transport: &http.Transport{}}, succeeded: map[string]bool{},
		blocked: make(chan struct{}), release: make(chan struct{}), disks: make([]fillableDisk, size),
	}
	started := testcluster.Start(t, testcluster.Options{Size: size, Mux: c.newMux, Edit: func(i int, cfg *server.Config) {
		cfg.Authorize = authorize
		cfg.UserRate = 1024
		cfg.Web = &server.Web{}
		cfg.Access = map[string]string{"web-origins": allowedOrigin}
		cfg.Disk = &c.disks[i]
	}})
	c.nodes = started.Nodes
	c.admin = started.Admin()
	t.Cleanup(c.http.CloseIdleConnections)
	c.token = c.createToken(t, admin.APITokenRequest{Name: "backend"})

	file, err := c.http.Get("http://" + c.nodes[0].UserAddr() + "/v1/openapi.json")
	rig.Must(t, err)
	defer file.Body.Close()
	c.spec, err = openapi3.NewLoader().LoadFromIoReader(file.Body)
	rig.Must(t, err)
	rig.Must(t, c.spec.Validate(ctx))
	return c
}

func (c *cluster) createToken(t *testing.T, req admin.APITokenRequest) string {
	t.Helper()
	text, _, err := c.admin.CreateAPIToken(rig.Context(t), req)
	rig.Must(t, err)
	return text
}

// client sends requests to one node with one set of headers.
type client struct {
	t       *testing.T
	c       *cluster
	node    int
	headers []string // names and values
}

func (c *cluster) backend(t *testing.T) client { return client{t: t, c: c}.as(c.token) }

func (cl client) at(node int) client { cl.node = node; return cl }

func (cl client) as(bearer string) client { return cl.with("Authorization", "Bearer "+bearer) }

// with sets a header, or removes it if value is empty.
func (cl client) with(name, value string) client {
	cl.headers = append(cl.headers[:len(cl.headers):len(cl.headers)], name, value)
	return cl
}

// send sends a request such as "PUT id/keys/k". A path without a leading slash is below /v1/sessions/.
func (cl client) send(line string, body io.Reader) *http.Response {
	cl.t.Helper()
	method, path, _ := strings.Cut(line, " ")
	if !strings.HasPrefix(path, "/") {
		path = "/v1/sessions/" + path
	}
	req, err := http.NewRequestWithContext(rig.Context(cl.t), method, "http://"+cl.c.nodes[cl.node].UserAddr()+path, body)
	rig.Must(cl.t, err)
	for i := 0; i < len(cl.headers); i += 2 {
		req.Header.Set(cl.headers[i], cl.headers[i+1])
		if cl.headers[i+1] == "" {
			req.Header.Del(cl.headers[i])
		}
	}
	resp, err := cl.c.http.Do(req)
	rig.Must(cl.t, err)
	cl.t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

type response struct {
	header http.Header
	body   string
}

// field returns a string in the response's JSON object.
func (r response) field(name string) string {
	var object map[string]any
	_ = json.Unmarshal([]byte(r.body), &object)
	s, _ := object[name].(string)
	return s
}

// expect sends a request, and checks the response against want: the status, optionally followed by
// the error code or the body.
func (cl client) expect(want, line, body string) response {
	cl.t.Helper()
	return cl.check(want, cl.send(line, strings.NewReader(body)))
}

func (cl client) check(want string, resp *http.Response) response {
	cl.t.Helper()
	body, err := io.ReadAll(resp.Body)
	rig.Must(cl.t, err)
	r, status := response{resp.Header, string(body)}, strconv.Itoa(resp.StatusCode)
	if want != status && want != status+" "+r.body && want != status+" "+r.field("code") {
		cl.t.Fatalf("%s %s: got %s %.300s, want %s", resp.Request.Method, resp.Request.URL, status, body, want)
	}
	cl.c.validate(cl.t, resp, body)
	return r
}

// findRoute returns the operation of the OpenAPI file for a request, or nil.
func (c *cluster) findRoute(r *http.Request) *routers.Route {
	segments := strings.Split(r.URL.EscapedPath(), "/")
	for path, item := range c.spec.Paths.Map() {
		pattern := strings.Split(path, "/")
		matches := len(pattern) == len(segments)
		for i := 0; matches && i < len(pattern); i++ {
			matches = pattern[i] == segments[i] || strings.HasPrefix(pattern[i], "{")
		}
		if op := item.GetOperation(r.Method); matches && op != nil {
			return &routers.Route{Spec: c.spec, Path: path, PathItem: item, Method: r.Method, Operation: op}
		}
	}
	return nil
}

// validate checks a response against the OpenAPI file. body is nil for an event stream.
func (c *cluster) validate(t *testing.T, resp *http.Response, body []byte) {
	t.Helper()
	route := c.findRoute(resp.Request)
	switch {
	case resp.Request.Method == http.MethodOptions:
		return
	case route == nil && !bytes.Contains(body, []byte(`"unknown_route"`)):
		t.Fatalf("%s %s is served, but is not in the OpenAPI file", resp.Request.Method, resp.Request.URL)
	case route == nil:
		c.validateJSON(t, "Error", string(body))
		return
	}
	rig.Must(t, openapi3filter.ValidateResponse(t.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: &openapi3filter.RequestValidationInput{Request: resp.Request, Route: route},
		Status:                 resp.StatusCode, Header: resp.Header, Body: io.NopCloser(bytes.NewReader(body)),
		Options: &openapi3filter.Options{IncludeResponseStatus: true, ExcludeResponseBody: body == nil},
	}))
	c.mu.Lock()
	defer c.mu.Unlock()
	if resp.StatusCode < 300 {
		c.succeeded[route.Operation.OperationID] = true
	}
}

func (c *cluster) validateJSON(t *testing.T, schema, text string) {
	t.Helper()
	var v any
	rig.Must(t, json.Unmarshal([]byte(text), &v))
	rig.Must(t, c.spec.Components.Schemas[schema].Value.VisitJSON(v))
}

// events reads an event stream.
type events struct {
	client
	lines *bufio.Reader
}

// listen opens an event stream.
func (cl client) listen(path string) events {
	cl.t.Helper()
	resp := cl.send("GET "+path, nil)
	if resp.StatusCode != http.StatusOK || resp.Header.Get("Content-Type") != "text/event-stream" {
		cl.check("an event stream", resp)
	}
	cl.c.validate(cl.t, resp, nil)
	return events{cl, bufio.NewReader(resp.Body)}
}

// next returns the push number in the id, the name and the data of the next event, separated by spaces, or "EOF". Of an
// end event's data it returns only the code, and of a position only the number.
func (e events) next() string {
	e.t.Helper()
	fields := map[string]string{}
	for {
		line, err := e.lines.ReadString('\n')
		if errors.Is(err, io.EOF) {
			return "EOF"
		}
		rig.Must(e.t, err)
		if name, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), ": "); ok {
			fields[name] = value
			continue
		}
		if fields["event"] == "heartbeat" {
			clear(fields)
			continue
		}
		fields["id"], _, _ = strings.Cut(fields["id"], "-")
		if fields["event"] == "position" && fields["data"] != "" {
			return fields["id"]
		}
		e.c.validateJSON(e.t, map[string]string{"": "Push", "gap": "Gap", "end": "Error"}[fields["event"]], fields["data"])
		if fields["event"] == "end" {
			return "end " + response{body: fields["data"]}.field("code")
		}
		return strings.Join(strings.Fields(fields["id"]+" "+fields["event"]+" "+fields["data"]), " ")
	}
}

func (e events) expect(want ...string) events {
	e.t.Helper()
	for _, w := range want {
		if got := e.next(); got != w {
			e.t.Fatalf("got the event %.200s, want %.200s", got, w)
		}
	}
	return e
}

// hasMetric reports whether a node's metrics have the given line.
func (c *cluster) hasMetric(node int, line string) bool {
	w := httptest.NewRecorder()
	c.nodes[node].HTTPHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://127.0.0.1/metrics", nil))
	return strings.Contains(w.Body.String(), "\n"+line+"\n")
}
