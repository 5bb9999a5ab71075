package httpapi_test

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/gateway/httpapi"
	"github.com/baton-cluster/baton/test/rig"
)

// dial sends a request's first line, the client's headers and then rest on a new connection.
func (cl client) dial(line, rest string) net.Conn {
	cl.t.Helper()
	conn, err := net.Dial("tcp", cl.c.nodes[cl.node].UserAddr())
	rig.Must(cl.t, err)
	cl.t.Cleanup(func() { _ = conn.Close() })
	deadline, _ := rig.Context(cl.t).Deadline()
	rig.Must(cl.t, conn.SetDeadline(deadline))
	header, text := http.Header{}, &strings.Builder{}
	for i := 0; i < len(cl.headers); i += 2 {
		header.Set(cl.headers[i], cl.headers[i+1])
	}
	rig.Must(cl.t, header.Write(text))
	_, err = fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\n%s%s", line, text, rest)
	rig.Must(cl.t, err)
	return conn
}

// sendRaw is like dial, and reads the response.
func (cl client) sendRaw(line, rest string) *http.Response {
	cl.t.Helper()
	method, path, _ := strings.Cut(line, " ")
	req, err := http.NewRequest(method, path, nil)
	rig.Must(cl.t, err)
	resp, err := http.ReadResponse(bufio.NewReader(cl.dial(line, rest)), req)
	rig.Must(cl.t, err)
	return resp
}

// P9: a credential that is slow, or at its limits, costs bounded resources and stops no other.
func TestLimits(t *testing.T) {
	var c *cluster
	httpapi.WithTightLimits(func() { c = startCluster(t, 1) })
	otherToken := c.createToken(t, admin.APITokenRequest{Name: "other"})
	c.backend(t).expect("201", "PUT s", "")
	awaitMetric := func(t *testing.T, line string) {
		t.Helper()
		rig.Eventually(t, line, func() bool { return c.hasMetric(0, line) })
	}

	t.Run("slow body", func(t *testing.T) {
		b := c.backend(t)
		b.check("408 request_timeout", b.sendRaw("POST /v1/sessions/s/calls/add", "Content-Length: 2\r\n\r\n1"))
	})
	t.Run("bytes", func(t *testing.T) {
		b := c.backend(t)
		text := func(bytes int) string { return `"` + strings.Repeat("x", bytes) + `"` }
		b.expect("429 too_many", "POST s/calls/add", text(64<<10))
		b.expect("429 too_many", "POST s/queries/echo", text(40<<10)) // with its reply
		b.expect("200", "POST s/queries/echo", text(20<<10))
	})
	t.Run("announced bodies", func(t *testing.T) {
		b := c.backend(t)
		// The node sends 100 Continue when it has made room for the first bytes.
		conn := b.with("Expect", "100-continue").dial("POST /v1/sessions/s/calls/add", "Content-Length: 1000000\r\n\r\n")
		if line, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(line, " 100 ") {
			t.Fatalf("a body beyond the caller's share, of which nothing has arrived, gets %q, %v", line, err)
		}
		awaitMetric(t, "baton_http_requests_pending 0")
	})
	t.Run("saves on a socket", func(t *testing.T) {
		b := c.backend(t)
		socket := b.dialSocket(c.token)
		var waiting []net.Conn
		for range 2 {
			waiting = append(waiting, b.dial("GET /v1/sessions/s/queries/wait", "\r\n"))
		}
		awaitMetric(t, "baton_http_requests_pending 2")
		save := newMessage("POST /v1/logins/shop/save\nIdempotency-Key:1", `{"new_cookie":"first","value":""}`)
		socket.expect(`429 {"code":"too_many"`, save)
		for _, conn := range waiting {
			rig.Must(t, conn.Close())
		}
		awaitMetric(t, "baton_http_requests_pending 0")
		socket.expect("200", save)
	})
	t.Run("limits of a token", func(t *testing.T) {
		b := c.backend(t).as(c.createToken(t, admin.APITokenRequest{Name: "blog", Limits: admin.TokenLimits{Sessions: 1, Bytes: 10_000}}))
		b.expect("200", "PUT blog:1/keys/k?open", "1")
		b.expect("429 quota_exceeded", "PUT blog:2/keys/k?open", "1")
		b.expect("429 quota_exceeded", "PUT blog:2", "")
		b.expect("429 quota_exceeded", "PUT blog:1/keys/k", `"`+strings.Repeat("x", 10_000)+`"`)
	})
	t.Run("wrong tokens", func(t *testing.T) {
		index := func() uint64 {
			st, err := c.admin.Status(rig.Context(t))
			rig.Must(t, err)
			return st.AppliedIndex
		}
		rig.Eventually(t, "five wrong tokens cost no log entry", func() bool { // the node also writes for other reasons
			before := index()
			for range 5 {
				c.backend(t).as("guess").expect("401 token_unknown", "GET s/keys/k", "")
			}
			return index() == before
		})
	})
	t.Run("pending", func(t *testing.T) {
		b := c.backend(t)
		for range 2 {
			b.dial("POST /v1/sessions/s/calls/block", "\r\n")
		}
		awaitMetric(t, "baton_http_requests_pending 2")
		b.expect("429 too_many", "GET s/queries/echo", "")
		b.as(otherToken).expect("200", "GET s/queries/echo", "")
		for range 2 {
			<-c.blocked
			c.release <- struct{}{}
		}
		awaitMetric(t, "baton_http_requests_pending 0")
	})
	t.Run("pages and node", func(t *testing.T) {
		b := c.backend(t)
		page := b.as(b.expect("201", "PUT room", `{"shared":true}`).field("ticket"))
		user := func(name string) client { return page.with("Baton-Credentials", name) }
		pending := 0
		hold := func(cl client) {
			cl.dial("GET /v1/sessions/room/queries/wait", "\r\n")
			pending++
			rig.Eventually(t, "the query runs", func() bool { return c.waiting.Load() == int64(pending) })
			awaitMetric(t, fmt.Sprint("baton_http_requests_pending ", pending))
		}
		hold(user("ada"))
		user("ada").expect("429 too_many", "GET room/queries/echo", "")
		hold(user("bob"))
		user("eve").expect("503 overloaded", "GET room/queries/echo", "")
		hold(b)
		b.as(otherToken).expect("503 overloaded", "GET room/queries/echo", "")
	})
	t.Run("unauthenticated", func(t *testing.T) {
		b := c.backend(t)
		awaitMetric(t, "baton_http_requests_pending 0")
		for _, line := range []string{"GET /v1/sessions/s/queries/echo", "OPTIONS /v1/sessions/s"} {
			var conns []net.Conn
			for range 100 {
				conns = append(conns, b.as("guess").dial(line, "\r\n"))
			}
			closed := false
			for _, conn := range conns { // at the tight rate, a queue of them would outlast the test
				resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
				rig.Must(t, err)
				closed = closed || resp.Close
			}
			if !closed {
				t.Errorf("%s: all connections stay open", line)
			}
		}
		b.expect("200", "GET s/queries/echo", "")
	})
	t.Run("streams", func(t *testing.T) {
		b := c.backend(t)
		b.listen("s/pushes").expect("0")
		idle := b.listen("s/pushes").expect("0")
		b.listen("s/pushes").expect("EOF")
		b.as(otherToken).listen("s/pushes").expect("0")
		for _, want := range slices.Repeat([]string{"event: heartbeat\n", "data: {}\n", "\n"}, 15) { // longer than the write timeout
			if line, err := idle.lines.ReadString('\n'); line != want {
				t.Fatalf("no heartbeat: %q, %v", line, err)
			}
		}
	})
	t.Run("slow reader", func(t *testing.T) {
		awaitMetric(t, "baton_http_streams 0")
		c.backend(t).dial("GET /v1/sessions/s/pushes", "\r\n")
		awaitMetric(t, "baton_http_streams 1")
		rig.Eventually(t, "the stream ends", func() bool {
			rig.Must(t, c.nodes[0].Push(rig.Context(t), "s", make([]byte, 128<<10)))
			return c.hasMetric(0, "baton_http_streams 0")
		})
	})
}
