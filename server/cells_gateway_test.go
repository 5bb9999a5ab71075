package server_test

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// gatewayTest is a cluster whose nodes have all ports. Nodes 0 to 2 are the first cell, and nodes 3 to 5 the second.
type gatewayTest struct {
	*testCluster
	operator *admin.Client
	token    string
	// ids has, for each cell, a prefix of ids whose slot belongs to that cell after the handoff.
	ids [2]string
}

func configureGateways(i int, cfg *server.Config) {
	cfg.Web, cfg.Redis.Addr = &server.Web{}, "127.0.0.1:0"
	cfg.Authorize = func(_ context.Context, r server.AuthRequest) (handlers.Identity, error) {
		return handlers.Identity{Name: string(r.Credentials)}, nil
	}
	cfg.Mux.Handle("count", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		n, err := tx.Incr("n", 1)
		reply := strconv.AppendInt(nil, n, 10)
		return reply, errors.Join(err, tx.Push(reply))
	})
	cfg.Mux.Handle("flood", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		return nil, tx.Push([]byte(strings.Repeat("x", wire.PastPushBytesMax/3)))
	})
	cfg.Mux.Handle("finish", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		return nil, errors.Join(tx.Push([]byte("0")), tx.Destroy())
	})
	cfg.Mux.HandleRead("wait", func(v *handlers.View, _ []byte) ([]byte, error) {
		<-v.Context().Done()
		return nil, nil
	})
	cfg.Mux.HandleRead("cell", func(*handlers.View, []byte) ([]byte, error) { return strconv.AppendInt(nil, int64(i/3), 10), nil })
}

// apiClient sends requests to the HTTP API of one node.
type apiClient struct {
	t       *testing.T
	addr    string
	headers []string // names and values
}

func (g *gatewayTest) backend(t *testing.T, node int) apiClient {
	return apiClient{t: t, addr: g.User[node]}.with("Authorization", "Bearer "+g.token)
}

func (g *gatewayTest) page(t *testing.T, node int, ticket, user string) apiClient {
	return apiClient{t: t, addr: g.User[node]}.with("Authorization", "Bearer "+ticket).with("Baton-Credentials", user)
}

func (c apiClient) with(name, value string) apiClient {
	c.headers = append(slices.Clip(c.headers), name, value)
	return c
}

// send sends a request such as "PUT id/keys/k 1": a method, a path below /v1/sessions/, and a body.
func (c apiClient) send(line string) *http.Response {
	c.t.Helper()
	parts := append(strings.SplitN(line, " ", 3), "")
	req, err := http.NewRequestWithContext(
		rig.Context(c.t),
		parts[0],
		"http://"+c.addr+"/v1/sessions/"+parts[1],
		strings.NewReader(parts[2]),
	)
	rig.Must(c.t, err)
	for i := 0; i < len(c.headers); i += 2 {
		req.Header.Set(c.headers[i], c.headers[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	rig.Must(c.t, err)
	c.t.Cleanup(func() { _ = resp.Body.Close() })
	return resp
}

type apiResponse struct {
	Code, Message, Ticket, Token string

	status, body string
	header       http.Header
}

func (c apiClient) do(line string) (r apiResponse) {
	c.t.Helper()
	resp := c.send(line)
	body, err := io.ReadAll(resp.Body)
	rig.Must(c.t, err)
	_ = json.Unmarshal(body, &r) // a reply need not be an object
	r.status, r.body, r.header = strconv.Itoa(resp.StatusCode), string(body), resp.Header
	return r
}

// expect checks a response against want: the status, optionally followed by the error code or the body.
func (c apiClient) expect(want, line string) apiResponse {
	c.t.Helper()
	r := c.do(line)
	if want != r.status && want != r.status+" "+cmp.Or(r.Code, r.body) {
		c.t.Fatalf("%s: got %s %s, want %s", line, r.status, r.body, want)
	}
	return r
}

type eventStream struct {
	t     *testing.T
	lines *bufio.Reader
}

// listen opens an event stream, and reads its position.
func (c apiClient) listen(path string) eventStream {
	c.t.Helper()
	return eventStream{c.t, bufio.NewReader(c.send("GET " + path).Body)}.expect("event: position")
}

// lifeInID matches the id of an event. Its group leaves out the session's life.
var lifeInID = regexp.MustCompile(`(id: \d+)-.*`)

// expect reads one event for each text, which the event's lines must contain, with a push's number as the id. "EOF" matches the end of the stream.
func (s eventStream) expect(texts ...string) eventStream {
	s.t.Helper()
	for _, want := range texts {
		event := ""
		for !strings.HasSuffix(event, "\n\n") && !strings.HasSuffix(event, "EOF") {
			line, err := s.lines.ReadString('\n')
			event += line
			if err != nil {
				event += " " + err.Error() + " EOF"
			}
			event = strings.TrimPrefix(event, "event: heartbeat\ndata: {}\n\n") // on a slow machine
		}
		if event = lifeInID.ReplaceAllString(event, "$1"); !strings.Contains(event, want) {
			s.t.Fatalf("got the event %.200q, want %q", event, want)
		}
	}
	return s
}

// countEvent is the event of the nth call of the method count.
func countEvent(n int) string { return fmt.Sprintf("id: %d\ndata: {\"value\":%[1]d}\n", n) }

func TestGatewaysAcrossCells(t *testing.T) {
	t.Parallel()
	g := &gatewayTest{testCluster: startCluster(t, testcluster.Options{Edit: configureGateways})}
	g.operator = g.Admin()
	var err error
	g.token, _, err = g.operator.CreateAPIToken(rig.Context(t), admin.APITokenRequest{Name: "backend"})
	rig.Must(t, err)
	appToken := createAppToken(t, g.testCluster, "app", "cart:")
	g.AddCell("c1")
	if !t.Run("handoff", g.testHandoff) {
		return
	}
	for cell, id := range g.ids {
		t.Run(fmt.Sprint("routes of cell ", cell), func(t *testing.T) { g.testRoutes(t, id, 3-3*cell) })
	}
	t.Run("access", g.testAccess)
	t.Run("limits", g.testLimits)
	t.Run("apps", func(t *testing.T) { g.testApps(t, appToken) })
	t.Run("redis", g.testRedis)
	t.Run("first cell looks down", g.testFirstCellLooksDown)
	if !testing.Short() {
		t.Run("redis through a restart", g.testRedisRestart)
		t.Run("first cell stopped", g.testFirstCellStopped)
	}
}

// testHandoff calls sessions while half of them change cells, under streams at the source and at the target.
func (g *gatewayTest) testHandoff(t *testing.T) {
	var ids []string
	streams := map[string][]eventStream{}
	for quarter := range uint32(4) {
		id := ""
		for i := 0; id == "" || wire.SlotOf(id)*4/wire.Slots != quarter; i++ {
			id = fmt.Sprintf("{%d}", i)
		}
		ids = append(ids, id)
		ticket := g.backend(t, 3).expect("201", "PUT "+id).Ticket
		for _, node := range []int{0, 3} {
			streams[id] = append(streams[id], g.backend(t, node).listen(id+"/pushes"), g.page(t, node, ticket, "ann").listen(id+"/pushes"))
		}
	}
	call := func(id string, n, node int) apiResponse {
		return g.backend(t, node%6).with("Idempotency-Key", fmt.Sprint(n)).expect(fmt.Sprint("200 ", n), "POST "+id+"/calls/count")
	}
	calls := 0
	for settled := false; !settled; {
		if calls > 0 {
			status, err := g.operator.Cells(rig.Context(t))
			rig.Must(t, err)
			settled = status.Settled
		}
		calls++
		for _, id := range ids {
			call(id, calls, calls)
			for _, s := range streams[id] {
				s.expect(countEvent(calls))
			}
		}
		if calls == 1 {
			rig.Must(t, g.operator.BalanceCells(rig.Context(t)))
		}
	}
	for _, id := range ids {
		for n := 1; n <= calls; n += 1 + calls/10 {
			if call(id, n, n+3).header.Get("Idempotent-Replayed") == "" {
				t.Errorf("call %d of %s was not replayed", n, id)
			}
		}
		call(id, calls+1, 0)
		for _, node := range []int{1, 4} { // the history has travelled
			s := g.backend(t, node).listen(id + "/pushes?after=0")
			for n := range calls + 1 {
				s.expect(countEvent(n + 1))
			}
		}
		cell, _ := strconv.Atoi(g.backend(t, 0).expect("200", "GET "+id+"/queries/cell").body)
		g.ids[cell] = id
		g.backend(t, 0).expect("200", "POST "+id+"/calls/finish")
		for _, s := range streams[id] {
			s.expect(countEvent(calls+1), `{"value":0}`, `"session_closed"`, "EOF")
		}
	}
	if slices.Contains(g.ids[:], "") {
		t.Fatalf("a cell has no session: %q", g.ids)
	}
}

// testRoutes uses a node that is not in the cell of the sessions.
func (g *gatewayTest) testRoutes(t *testing.T, prefix string, node int) {
	id, b := prefix+"routes", g.backend(t, node)
	b.expect("404 unknown_session", "GET "+id+"/keys/k")
	b.expect("404 unknown_session", "GET "+id+"/pushes")
	b.expect("404 unknown_session", "DELETE "+id)
	open := "PUT " + id + ` {"identity":"ann","secret":"` + strings.Repeat("A", 43) + `="}`
	ticket := b.expect("201", open).Ticket
	if again := b.expect("200", open).Ticket; again != ticket {
		t.Errorf("a repeated open has the ticket %q, want %q", again, ticket)
	}
	ann := g.page(t, node, ticket, "ann")
	ann.expect("200 1", "POST "+id+"/calls/count")
	ann.expect("200 1", "GET "+id+"/keys/n")
	g.page(t, node, ticket, "bob").expect("401", "GET "+id+"/keys/n")

	token := ann.expect("200", "POST "+id+"/listen-tokens").Token
	for range 4 {
		b.expect("200", "POST "+id+"/calls/flood")
	}
	s := apiClient{t: t, addr: g.User[node]}.listen(id + "/pushes?after=0&token=" + token)
	s.expect("id: 2\nevent: gap\ndata: {\"missed\":2}", "id: 3\n", "id: 4\n", "id: 5\n")

	ann.expect("204", "DELETE "+id)
	s.expect(`"session_closed"`, "EOF")
	b.expect("200 1", "POST "+id+"/calls/count?open")
	ann.expect("401 bad_secret", "GET "+id+"/keys/n")
	apiClient{t: t, addr: g.User[node]}.expect("404 session_closed", "GET "+id+"/pushes?token="+token)
	apiClient{t: t, addr: g.User[node]}.with("Baton-Credentials", "ann").expect("201", "PUT "+id+"2")
}

// testAccess ends the access to a session of the first cell, whose streams are at a node of the second.
func (g *gatewayTest) testAccess(t *testing.T) {
	ctx, id := rig.Context(t), g.ids[0]+"room"
	ticket := g.backend(t, 3).expect("201", "PUT "+id+` {"shared":true}`).Ticket
	listen := func(user string) eventStream { return g.page(t, 3, ticket, user).listen(id + "/pushes") }
	banned, revoked, other := listen("banned"), listen("revoked"), listen("other")
	token := g.page(t, 3, ticket, "banned").expect("200", "POST "+id+"/listen-tokens").Token

	_, err := g.operator.Disconnect(ctx, admin.DisconnectRequest{Session: id, Identity: "banned"})
	rig.Must(t, err)
	_, err = g.operator.Disconnect(ctx, admin.DisconnectRequest{Identity: "revoked"})
	rig.Must(t, err)
	g.backend(t, 3).expect("200 1", "POST "+id+"/calls/count")
	banned.expect(`"revoked"`, "EOF")
	revoked.expect(`"revoked"`, "EOF")
	other.expect(countEvent(1))
	apiClient{t: t, addr: g.User[4]}.expect("401 revoked", "GET "+id+"/pushes?token="+token)

	_, err = g.operator.ReplaceSecret(ctx, admin.ReplaceSecretRequest{Session: id})
	rig.Must(t, err)
	g.backend(t, 3).expect("200 2", "POST "+id+"/calls/count")
	other.expect(`"bad_secret"`, "EOF")
}

// testLimits sends more requests for the first cell than a user may have pending at a node for all cells.
func (g *gatewayTest) testLimits(t *testing.T) {
	const pendingMax = 256
	slow, near := g.ids[0]+"slow", g.ids[1]+"near"
	slowTicket, nearTicket := g.backend(t, 3).expect("201", "PUT "+slow).Ticket, g.backend(t, 3).expect("201", "PUT "+near).Ticket
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithCancel(rig.Context(t))
	defer cancel()
	statuses := make(chan string, pendingMax+1)
	for range pendingMax + 1 {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+g.User[3]+"/v1/sessions/"+slow+"/queries/wait", nil)
		rig.Must(t, err)
		req.Header = http.Header{"Authorization": {"Bearer " + slowTicket}, "Baton-Credentials": {"busy"}}
		requests.Go(func() {
			if resp, err := http.DefaultClient.Do(req); err != nil {
				statuses <- err.Error()
			} else {
				_ = resp.Body.Close()
				statuses <- resp.Status
			}
		})
	}
	for range pendingMax/2 + 1 {
		if status := <-statuses; !strings.HasPrefix(status, "429") {
			t.Fatalf("got %s, want 429", status)
		}
	}
	g.page(t, 3, nearTicket, "busy").expect("200 1", "POST "+near+"/calls/count")
}

func (g *gatewayTest) testApps(t *testing.T, token string) {
	for _, addr := range []string{g.User[0], g.User[3]} {
		ws, _, err := dialApp(rig.Context(t), addr, token)
		rig.Must(t, err)
		(&scriptedApp{t: t, ctx: rig.Context(t)}).write(ws, `{"type":"hello","types":{"cart":{}}}`)
		_, frame, err := ws.Read(rig.Context(t))
		rig.Must(t, errors.Join(err, ws.CloseNow()))
		for _, want := range g.User {
			if !strings.Contains(string(frame), `"http://`+want+`"`) {
				t.Errorf("%s announces %s, without %s", addr, frame, want)
			}
		}
	}
	id := "cart:" + g.ids[1]
	s := &appSession{t: t, ctx: rig.Context(t), node: g.Nodes[0], id: id}
	_, _, err := s.node.OpenSession(s.ctx, server.SessionOptions{ID: id})
	rig.Must(t, err)
	a := connectApp(t, g.testCluster, token, "cart")
	done := s.call("add", "1")
	a.respond(a.expect("run"), "result", `"reply":7`)
	done("7")
}

func (c *redisClient) expect(want, command string) {
	c.t.Helper()
	if got := c.do(command); !strings.HasPrefix(got, want) {
		c.t.Fatalf("%s: got %s, want %s", command, got, want)
	}
}

// expectLines reads lines up to the next that is want, and fails if they are more than a reply's.
func (c *redisClient) expectLines(want string) {
	c.t.Helper()
	var lines []string
	for range 7 {
		line, err := c.r.ReadString('\n')
		rig.Must(c.t, err)
		lines = append(lines, line)
		if line == want+"\r\n" {
			return
		}
	}
	c.t.Fatalf("got %q, want %s", lines, want)
}

func (g *gatewayTest) subscribe(t *testing.T, node int, channel string) *redisClient {
	c := dialRedis(t, g.Nodes[node].RedisAddr())
	c.expect("*3", "SUBSCRIBE "+channel)
	c.expectLines(":1")
	return c
}

func (g *gatewayTest) testRedis(t *testing.T) {
	first, second := dialRedis(t, g.Nodes[0].RedisAddr()), dialRedis(t, g.Nodes[3].RedisAddr())
	second.expect("+OK", "SET k 1")
	first.expect(":2", "INCR k")
	second.expect("2", "GET k")
	second.expect(":3", "EVAL return(redis.call(ARGV[1],KEYS[1])) 1 k incr")

	second.expect("+OK", "WATCH k")
	first.expect(":4", "INCR k")
	second.expect("+OK", "MULTI")
	second.expect("+QUEUED", "INCR k")
	second.expect("*-1", "EXEC")

	news, deleted := g.subscribe(t, 4, "news"), g.subscribe(t, 5, "__keyevent@0__:del")
	first.expect(":0", "PUBLISH news one")
	second.expect(":0", "PUBLISH news two")
	second.expect(":1", "DEL k")
	news.expectLines("one")
	news.expectLines("two")
	deleted.expectLines("k")
	first.expect("*2", "PUBSUB NUMSUB news")
	first.expectLines(":1")
}

// testFirstCellLooksDown changes one node's table of the health of cells. All of its ports then refuse the first cell.
func (g *gatewayTest) testFirstCellLooksDown(t *testing.T) {
	const node = 5
	ctx, down, up, b := rig.Context(t), g.ids[0]+"looks", g.ids[1]+"looks", g.backend(t, node)
	b.expect("201", "PUT "+down)
	g.backend(t, 0).expect("201", "PUT "+down+"2")
	b.expect("201", "PUT "+up)
	operator, err := admin.Dial(ctx, admin.Config{Addrs: g.Mgmt[node:], PKI: g.PKI})
	rig.Must(t, err)
	defer operator.Close()
	redis := dialRedis(t, g.Nodes[node].RedisAddr())
	undo := g.Nodes[node].ForceCellDown(wire.FirstCell)

	b.expect("503 retry", "POST "+down+"/calls/count")
	redis.expect("-CLUSTERDOWN", "GET k")
	if _, _, err := operator.CreateAPIToken(ctx, admin.APITokenRequest{Name: "never"}); wire.CodeOf(err) != wire.Code_RETRY {
		t.Errorf("the management port returned %v", err)
	}
	if loc := g.Nodes[node].Find(ctx, down+"2"); loc != nil { // as the user port and node calls do
		t.Errorf("a lookup returned %v", loc)
	}
	b.expect("200 1", "POST "+up+"/calls/count")
	g.backend(t, node-1).expect("200 1", "POST "+down+"/calls/count")

	undo()
	for ; b.do("GET "+down+"/queries/cell").status != "200" || redis.do("EXISTS never") != ":0"; time.Sleep(10 * time.Millisecond) {
		rig.Must(t, ctx.Err())
	}
}

// testRedisRestart restarts each node of the first cell under writes and subscribers at the second.
func (g *gatewayTest) testRedisRestart(t *testing.T) {
	c, sub := dialRedis(t, g.Nodes[3].RedisAddr()), g.subscribe(t, 4, "counts")
	var restarts sync.WaitGroup
	defer restarts.Wait()
	n := 1
	for i := range 3 {
		done := make(chan error, 1)
		restarts.Go(func() {
			g.Kill(i)
			done <- g.Open(i)
		})
		// A node has no messages from before its start, so the subscriber gets a later one before the next node stops.
		for isBack := false; !isBack; n++ {
			isBack = len(done) > 0
			c.expect(fmt.Sprint(":", n), "INCR restarts")
			c.expect(":0", fmt.Sprint("PUBLISH counts m", n))
			sub.expectLines(fmt.Sprint("m", n))
		}
		rig.Must(t, <-done)
	}
}

func (g *gatewayTest) testFirstCellStopped(t *testing.T) {
	down, up, b := g.ids[0]+"stop", g.ids[1]+"stop", g.backend(t, 3)
	ticket := b.expect("201", "PUT "+down).Ticket
	b.expect("201", "PUT "+up)
	lost, kept := b.listen(down+"/pushes"), b.listen(up+"/pushes")
	g.Kill(0, 1, 2)

	for _, r := range []apiResponse{
		b.expect("503 retry", "POST "+down+"/calls/count"), b.expect("503 retry", "PUT "+down+"2"),
		g.page(t, 4, ticket, "ann").expect("503 retry", "GET "+down+"/keys/n"),
	} {
		if r.header.Get("Retry-After") == "" || !strings.Contains(r.Message, "cell first") {
			t.Errorf("got %s with the headers %v, want the cell's name and Retry-After", r.body, r.header)
		}
	}
	lost.expect(": retry\n")
	b.expect("200 1", "POST "+up+"/calls/count")
	kept.expect(countEvent(1))
	g.Kill(5)
	rig.Must(t, g.Open(5))
	dialRedis(t, g.Nodes[5].RedisAddr()).expect("-CLUSTERDOWN the keys are in cell first", "GET restarts")
	c := dialRedis(t, g.Nodes[3].RedisAddr())
	c.expect("-CLUSTERDOWN the keys are in cell first", "SET never 1")

	rig.Must(t, g.Open(0, 1, 2))
	for ctx := rig.Context(t); b.do("GET "+down+"/queries/cell").status != "200" || c.do("EXISTS never") != ":0"; time.Sleep(10 * time.Millisecond) {
		rig.Must(t, ctx.Err())
	}
}
