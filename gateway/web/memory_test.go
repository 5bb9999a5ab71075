package web

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/worker/admission"
)

const smallPoolBytes = 1 << 20

// smallNode is a node whose pools have smallPoolBytes. Its path /wait responds when the request is given up.
type smallNode struct {
	*node
	budget *connlimit.Budget
}

func startSmallNode(t *testing.T, conf Config) smallNode {
	limits := connlimit.Limits{Bytes: smallPoolBytes}
	budget := connlimit.NewBudget(
		connlimit.Config{Unauthenticated: limits, Users: limits, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler)},
	)
	conf.Handlers = map[string]http.Handler{
		"/wait": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }),
	}
	return smallNode{startNodeWith(t, conf, func(c *rpcnet.ServerConfig) { c.Budget = budget }), budget}
}

func (n smallNode) awaitUnauthenticated(t *testing.T, what string, holds func(connlimit.PoolStats) bool) {
	t.Helper()
	rig.ShortTimeout.Eventually(t, what, func() bool {
		unauthenticated, _ := n.budget.Stats()
		return holds(unauthenticated)
	})
}

func hasShed(s connlimit.PoolStats) bool { return s.Shed > 0 }
func isEmpty(s connlimit.PoolStats) bool { return s.Bytes == 0 }

// send sends text on a new connection.
func (n smallNode) send(t *testing.T, text string) net.Conn {
	c, err := net.Dial("tcp", n.addr)
	rig.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	_, _ = io.WriteString(c, text) // the node may have refused the connection
	return c
}

// P9: each way in which an unauthenticated client makes the port hold memory is counted.
func TestUnauthenticatedClientsHaveASum(t *testing.T) {
	header := "GET / HTTP/1.1\r\n" + strings.Repeat("Name: a value of some length\r\n", http.DefaultMaxHeaderValueCount-1)
	sendAll := func(count int, text string) func(*testing.T, smallNode) {
		return func(t *testing.T, n smallNode) {
			for range count {
				n.send(t, text)
			}
		}
	}
	for name, abuse := range map[string]func(*testing.T, smallNode){
		"connections":            sendAll(smallPoolBytes/connBytes, ""),
		"headers":                sendAll(5, header),
		"headers after requests": sendAll(5, "GET /none HTTP/1.1\r\nHost: n\r\n\r\n"+header),
		"waiting requests":       sendAll(smallPoolBytes/(connBytes+requestBytes)+1, "GET /wait HTTP/1.1\r\nHost: n\r\n\r\n"),
		"channels": func(t *testing.T, n smallNode) {
			p := dialPage(t, n.addr)
			for id := range uint32(100) {
				_ = p.send(channels.RecordData, id+1, append([]byte{0, 0, 0x40, 0}, make([]byte, 16_000)...))
			}
		},
		"channels with only the length of a frame": func(t *testing.T, n smallNode) {
			p := dialPage(t, n.addr)
			for id := range uint32(channels.PerWebSocketMax) {
				_ = p.send(channels.RecordData, id+1, []byte{0, 0, 0x40, 0})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := startSmallNode(t, Config{})
			t.Run("while it is connected", func(t *testing.T) {
				abuse(t, n)
				n.awaitUnauthenticated(t, "the node sheds the client", hasShed)
			})
			n.awaitUnauthenticated(t, "all memory is given back", isEmpty)
		})
	}
}

func TestRequestsOfHTTP2HaveASum(t *testing.T) {
	dir := t.TempDir()
	conf := Config{CertFile: filepath.Join(dir, "crt"), KeyFile: filepath.Join(dir, "key")}
	pkitest.WriteCert(t, conf.CertFile, conf.KeyFile, "node-1.example.com")
	n := startSmallNode(t, conf)
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}
	conn, err := transport.NewClientConn(t.Context(), "https", n.addr)
	rig.Must(t, err)
	for range smallPoolBytes / (requestBytes + http2RequestBytes) {
		go func() {
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+n.addr+"/wait", nil)
			_, _ = conn.RoundTrip(r)
		}()
	}
	n.awaitUnauthenticated(t, "the node sheds the client", hasShed)
	// The client could keep refusals waiting too, so the node must close the connection.
	n.awaitUnauthenticated(t, "all memory is given back", isEmpty)
}

// P9: behind a trusted proxy, an unauthenticated client's requests give way to another page. The proxy gets a response
// for each of them.
func TestPagesBehindAProxyAreCountedApart(t *testing.T) {
	n := startSmallNode(t, Config{Proxies: func() admission.Proxies { return admission.Proxies{netip.MustParsePrefix("127.0.0.0/8")} }})
	var flood []net.Conn
	for bytes := 0; bytes+2*(connBytes+requestBytes) < smallPoolBytes/8*7; {
		flood = append(flood, n.send(t, "GET /wait HTTP/1.1\r\nHost: n\r\nX-Forwarded-For: 192.0.2.66\r\n\r\n"))
		n.awaitUnauthenticated(t, "the request is counted", func(s connlimit.PoolStats) bool { return s.Bytes > bytes+connBytes })
		unauthenticated, _ := n.budget.Stats()
		bytes = unauthenticated.Bytes
	}
	var pages []*stream
	for i := range 4 {
		s, err := dialSingleChannel(t, n.addr, &websocket.DialOptions{
			Subprotocols: []string{SubprotocolMux}, HTTPHeader: http.Header{"X-Forwarded-For": {fmt.Sprint("192.0.2.", i)}},
		})
		rig.Must(t, err)
		s.send(openFrame())
		pages = append(pages, s)
	}
	response, err := http.ReadResponse(bufio.NewReader(flood[0]), nil)
	rig.Must(t, err)
	rig.Must(t, response.Body.Close())
	for _, s := range pages {
		s.echo(1)
	}
}

// A connection that has served requests for a day counts as much as a new one.
func TestFinishedRequestsLeaveNoInput(t *testing.T) {
	const recordBytes = 29 // of TLS
	r := httptest.NewRequest(http.MethodPut, "/v1/sessions/s/keys/k", bytes.NewReader(make([]byte, 100<<10)))
	r.Header.Set("Content-Length", fmt.Sprint(r.ContentLength))
	var wire bytes.Buffer
	rig.Must(t, r.Write(&wire))
	var in serverInput
	for range 1000 {
		in.addRead(4096)
		in.setState(inRequest)
		in.addRead(wire.Len() - 4096 + 8*recordBytes)
		in.endRequest(r)
	}
	if in.bytes != 0 {
		t.Errorf("%d bytes of input still count", in.bytes)
	}
}
