package paths

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// balancer is one address with TLS and HTTP/2 before a node. It can lose its connections, as if the machine behind them were lost.
type balancer struct {
	net.Listener
	server *httptest.Server
	// losses counts the calls of lose. A connection from before one is silent.
	losses       atomic.Int64
	httpRequests atomic.Int64 // calls and queries
}

func startBalancer(t *testing.T, node string) *balancer {
	target, err := url.Parse(node)
	rig.Must(t, err)
	b, proxy := &balancer{}, httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorLog = log.New(io.Discard, "", 0)
	b.server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			b.httpRequests.Add(1)
		}
		proxy.ServeHTTP(w, r)
	}))
	b.Listener, b.server.Listener = b.server.Listener, b
	b.server.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	b.server.EnableHTTP2 = true
	b.server.StartTLS()
	t.Cleanup(func() { _ = b.server.Config.Close() })
	return b
}

func (b *balancer) Accept() (net.Conn, error) {
	c, err := b.Listener.Accept()
	return losableConn{c, b, b.losses.Load()}, err
}

type losableConn struct {
	net.Conn
	balancer *balancer
	losses   int64
}

func (c losableConn) isLost() bool { return c.balancer.losses.Load() != c.losses }

func (c losableConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.isLost() {
			return n, err
		}
	}
}

func (c losableConn) Write(p []byte) (int, error) {
	if c.isLost() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

// runs has what the handlers "slow" and "large" of this process have done in a session.
type runs struct{ Begun, Cancelled, Ended int }

func handleSlowRuns(mux *handlers.Mux) {
	var mu sync.Mutex
	bySession := map[string]runs{}
	count := func(session string, change func(*runs)) runs {
		mu.Lock()
		defer mu.Unlock()
		r := bySession[session]
		change(&r)
		bySession[session] = r
		return r
	}
	run := func(ctx context.Context, session string, payload []byte) ([]byte, error) {
		var in input
		err := json.Unmarshal(payload, &in)
		count(session, func(r *runs) { r.Begun++ })
		select {
		case <-time.After(time.Duration(in.SleepMS) * time.Millisecond):
			count(session, func(r *runs) { r.Ended++ })
		case <-ctx.Done():
			count(session, func(r *runs) { r.Cancelled++ })
		}
		reply, _ := json.Marshal(output{Padding: strings.Repeat("x", in.ReplyBytes)})
		return reply, cmp.Or(err, ctx.Err())
	}
	mux.Handle("slow", func(tx *handlers.Tx, payload []byte) ([]byte, error) { return run(tx.Context(), tx.Session(), payload) })
	mux.HandleRead("read", func(v *handlers.View, payload []byte) ([]byte, error) { return run(v.Context(), v.Session(), payload) })
	// runs returns the counts, and resets them unless a handler is running.
	mux.HandleRead("runs", func(v *handlers.View, _ []byte) (reply []byte, err error) {
		count(v.Session(), func(r *runs) {
			reply, err = json.Marshal(r)
			if r.Begun == r.Cancelled+r.Ended {
				*r = runs{}
			}
		})
		return reply, err
	})
}

// balancedRequest is a line for balancer.mjs and balancer.py.
type balancedRequest struct {
	Kind     string `json:"kind"` // call or query
	Method   string `json:"method"`
	Input    input  `json:"input"`
	CancelMS int    `json:"cancelMs"`
}

// balancedClient uses one session through a balancer.
type balancedClient struct {
	language, name string
	// hasSocket is set for a back end. canCancel is false if the client blocks.
	hasSocket, canCancel bool
}

var balancedClients = []balancedClient{
	{"Go", "back end", true, true}, {"Go", "user", false, false},
	{"TypeScript", "back end", true, true}, {"TypeScript", "user", false, false},
	{"Python", "BackEnd", true, false}, {"Python", "AsyncBackEnd", true, true},
	{"Python", "Client", false, false}, {"Python", "AsyncClient", false, false},
}

func (k balancedClient) start(ctx context.Context, t *testing.T, b *balancer, token, id string) func(balancedRequest) ([]byte, error) {
	if k.language == "Go" {
		return k.startInGo(ctx, t, b, token, id)
	}
	certificate := filepath.Join(t.TempDir(), "balancer.crt")
	rig.Must(t, os.WriteFile(certificate, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: b.server.Certificate().Raw}), 0o600))
	program, script := "node", "balancer.mjs"
	if k.language == "Python" {
		program, script = apps["python"][0], "balancer.py"
	}
	stdin, stdout := startScript(t, program, script, "CLIENT="+k.name, "BATON_NODES="+b.server.URL, "BATON_TOKEN="+token, "SESSION="+id,
		"CERTIFICATE="+certificate, "NODE_EXTRA_CA_CERTS="+certificate)
	requests, results := json.NewEncoder(stdin), json.NewDecoder(stdout)
	return func(r balancedRequest) ([]byte, error) {
		var result json.RawMessage
		var failure struct{ Error string }
		rig.Must(t, errors.Join(requests.Encode(r), results.Decode(&result)))
		if json.Unmarshal(result, &failure) == nil && failure.Error != "" {
			return nil, errors.New(failure.Error)
		}
		return result, nil
	}
}

func (k balancedClient) startInGo(ctx context.Context, t *testing.T, b *balancer, token, id string) func(balancedRequest) ([]byte, error) {
	trust := &tls.Config{RootCAs: b.server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
	var session baton.Caller
	if k.hasSocket {
		client, err := backend.New(backend.Config{Nodes: []string{b.server.URL}, Token: token, TLS: trust})
		rig.Must(t, err)
		t.Cleanup(client.Close)
		session = client.Session(id)
	} else {
		client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: []string{b.server.URL}, WebTLS: trust, Credentials: baton.Token("ada")})
		rig.Must(t, err)
		t.Cleanup(func() { _ = client.Close() })
		session, err = client.Join(ctx, id, baton.JoinOptions{})
		rig.Must(t, err)
	}
	return func(r balancedRequest) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		if r.CancelMS > 0 {
			defer time.AfterFunc(time.Duration(r.CancelMS)*time.Millisecond, cancel).Stop()
		}
		payload, _ := json.Marshal(r.Input)
		if r.Kind == "call" {
			reply, err := session.Call(ctx, r.Method, payload)
			return reply.Payload, err
		}
		reply, err := session.Query(ctx, r.Method, payload)
		return reply.Payload, err
	}
}

// testBalancer runs each client behind a balancer of its own.
func testBalancer(t *testing.T, c *cluster, all bool) {
	token, err := ask(t.Context(), c, func(a *admin.Client) (string, error) {
		text, _, err := a.CreateAPIToken(t.Context(), admin.APITokenRequest{Name: "balanced"})
		return text, err
	})
	rig.Must(t, err)
	var running sync.WaitGroup
	for _, k := range balancedClients {
		if all || k.language == "Go" && k.hasSocket {
			running.Go(func() { t.Run(k.language+" "+k.name, func(t *testing.T) { k.run(t, c, token) }) })
		}
	}
	running.Wait()
}

func (k balancedClient) run(t *testing.T, c *cluster, token string) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	id := "go:" + c.tag + "doc" + k.language + strings.ReplaceAll(k.name, " ", "") + "ada"
	opened, err := c.backstage.Open(context.WithValue(ctx, userKey{}, "ada"), baton.OpenOptions{ID: id, Shared: true, Node: c.owner.Name})
	rig.Must(t, err)
	b := startBalancer(t, c.WebURLs()[0])
	send := k.start(ctx, t, b, token, id)
	mustSend := func(kind, method string, in input) (out output, usedHTTP bool) {
		t.Helper()
		before := b.httpRequests.Load()
		reply, err := send(balancedRequest{Kind: kind, Method: method, Input: in})
		rig.Must(t, errors.Join(err, json.Unmarshal(reply, &out)))
		return out, b.httpRequests.Load() != before
	}
	awaitSocket := func() {
		rig.Must(t, until(ctx, "a query uses the socket", func() bool {
			_, usedHTTP := mustSend("query", "count", input{})
			return !usedHTTP || !k.hasSocket
		}))
	}
	takeRuns := func() (r runs) {
		rig.Must(t, until(ctx, "the handlers have returned", func() bool {
			reply, err := opened.Query(ctx, "runs", nil)
			return err == nil && json.Unmarshal(reply.Payload, &r) == nil && r.Begun == r.Cancelled+r.Ended
		}))
		return r
	}

	mustSend("call", "add", input{})
	awaitSocket()
	b.losses.Add(1)
	if out, _ := mustSend("call", "add", input{}); out.N != 2 {
		t.Errorf("after the connections were lost, the second call counts %d", out.N)
	}
	if !k.hasSocket {
		return
	}

	awaitSocket()
	mustSend("call", "slow", input{SleepMS: 2500})
	if r := takeRuns(); r != (runs{Begun: 1, Ended: 1}) {
		t.Errorf("a handler that outlasts the first attempt has the runs %+v", r)
	}
	awaitSocket()
	if k.canCancel {
		_, err := send(balancedRequest{Kind: "query", Method: "read", Input: input{SleepMS: 8000}, CancelMS: 500})
		if r := takeRuns(); err == nil || r.Ended > 0 {
			t.Errorf("a cancelled query has the error %v, and the runs %+v", err, r)
		}
	}
	const largeReads = 5
	for range largeReads {
		if out, _ := mustSend("query", "read", input{ReplyBytes: 100_000}); len(out.Padding) != 100_000 {
			t.Fatalf("a large reply has %d bytes", len(out.Padding))
		}
	}
	if r := takeRuns(); r.Begun >= 2*largeReads {
		t.Errorf("%d queries with large replies have the runs %+v", largeReads, r)
	}
}
