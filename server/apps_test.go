package server_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
	"github.com/baton-cluster/baton/worker/app"
)

// scriptedApp is an app whose test writes each message. It is connected to all nodes.
type scriptedApp struct {
	t     *testing.T
	ctx   context.Context
	conns []*websocket.Conn
	inbox chan appMessage
}

// appMessage is a message from a node.
type appMessage struct {
	Type, Kind, Name, Key, Version, Next, Request, Code  string
	ID, Account                                          uint64
	Attempt                                              int
	Isolate, Suspect                                     bool
	Input, State, Checkpoint, Tasks, Error, Lists, Items json.RawMessage

	from *websocket.Conn
}

func dialApp(ctx context.Context, addr, token string) (*websocket.Conn, *http.Response, error) {
	return websocket.Dial(ctx, "ws://"+addr+app.Path, &websocket.DialOptions{
		Subprotocols: []string{app.Subprotocol}, HTTPHeader: http.Header{"Authorization": {"Bearer " + token}},
	})
}

// connectApp connects an app that serves one session type.
func connectApp(t *testing.T, c *testCluster, token, typ string) *scriptedApp {
	t.Helper()
	a := &scriptedApp{t: t, ctx: rig.Context(t), inbox: make(chan appMessage, 100)}
	t.Cleanup(a.disconnect)
	for _, addr := range c.User {
		ws, _, err := dialApp(a.ctx, addr, token)
		rig.Must(t, err)
		ws.SetReadLimit(-1)
		a.conns = append(a.conns, ws)
		a.write(
			ws,
			`{"type":"hello","types":{%q:{"calls":{"add":{},"echo":{},"reset":{"internal":true}},"queries":{"get":{}},"alarms":{"ring":{}},"tasks":{"work":{"attempts":1,"backoff_ms":1}}}}}`,
			typ,
		)
		greeted := make(chan struct{})
		go a.read(ws, sync.OnceFunc(func() { close(greeted) }))
		<-greeted
	}
	return a
}

// awaitReports waits until each node's log says that n nodes have an app for a session type.
func awaitReports(t *testing.T, c *testCluster, typ string, n int) {
	t.Helper()
	for _, node := range c.Nodes {
		rig.Eventually(t, "the apps are reported", func() bool {
			lacks := func(ns admin.NodeStatus) bool { return !slices.Contains(ns.AppPrefixes, typ+":") }
			return len(slices.DeleteFunc(statusAt(t, c, node).Nodes, lacks)) == n
		})
	}
}

// read passes on the messages of a connection. It calls greeted when the node has accepted the app.
func (a *scriptedApp) read(ws *websocket.Conn, greeted func()) {
	defer greeted()
	for {
		_, frame, err := ws.Read(a.ctx)
		var messages []appMessage
		if err != nil || json.Unmarshal(frame, &messages) != nil {
			return
		}
		for _, m := range messages {
			m.from = ws
			if m.Type == "nodes" {
				greeted()
			} else {
				a.inbox <- m
			}
		}
	}
}

func (a *scriptedApp) disconnect() {
	for _, ws := range a.conns {
		_ = ws.CloseNow()
	}
}

func (a *scriptedApp) write(ws *websocket.Conn, format string, args ...any) {
	a.t.Helper()
	rig.Must(a.t, ws.Write(a.ctx, websocket.MessageText, fmt.Appendf(nil, "["+format+"]", args...)))
}

// expect returns the next message, which must have a type.
func (a *scriptedApp) expect(typ string) appMessage {
	a.t.Helper()
	select {
	case m := <-a.inbox:
		if m.Type != typ {
			a.t.Fatalf("the app got %+v, want %q", m, typ)
		}
		return m
	case <-a.ctx.Done():
		a.t.Fatalf("the app got no %q", typ)
		return appMessage{}
	}
}

// respond sends a message of a type, with more members, for the run or task m.
func (a *scriptedApp) respond(m appMessage, typ, members string) {
	a.t.Helper()
	a.write(m.from, `{"type":%q,"id":%d%s}`, typ, m.ID, strings.TrimSuffix(","+members, ","))
}

// appSession is a session of an app, and its back end.
type appSession struct {
	t    *testing.T
	ctx  context.Context
	node *server.Node
	id   string
	// client is attached without the permission internal.
	client *baton.Session
}

func openAppSession(t *testing.T, c *testCluster, typ string) *appSession {
	t.Helper()
	s := &appSession{t: t, ctx: rig.Context(t), node: c.Nodes[0], id: typ + ":1"}
	var err error
	s.client, err = c.Client().Open(s.ctx, baton.OpenOptions{ID: s.id})
	rig.Must(t, err)
	return s
}

// start runs a request in the background. The returned function waits for its reply or its error's code.
func (s *appSession) start(request func() ([]byte, error)) (expect func(want string)) {
	done := make(chan string, 1)
	go func() {
		reply, err := request()
		if err != nil {
			reply = []byte(wire.CodeOf(err).Label())
		}
		done <- string(reply)
	}()
	return func(want string) {
		s.t.Helper()
		if got := <-done; got != want {
			s.t.Fatalf("the outcome is %s, want %s", got, want)
		}
	}
}

func (s *appSession) call(method, input string) func(want string) {
	return s.start(func() ([]byte, error) { return s.node.Call(s.ctx, s.id, method, []byte(input)) })
}

func (s *appSession) query(method string) func(want string) {
	return s.start(func() ([]byte, error) { return s.node.Query(s.ctx, s.id, method, nil) })
}

func (s *appSession) clientCall(method, input string) func(want string) {
	return s.start(func() ([]byte, error) {
		reply, err := s.client.Call(s.ctx, method, []byte(input))
		return reply.Payload, err
	})
}

// expectState fetches the state as an app without a cache does, and returns its label.
func (s *appSession) expectState(a *scriptedApp, want string) string {
	s.t.Helper()
	done := s.query("get")
	a.respond(a.expect("run"), "miss", "")
	m := a.expect("run")
	a.respond(m, "result", "")
	done("null")
	if string(m.State) != want {
		s.t.Fatalf("the state is %s, want %s", m.State, want)
	}
	return m.Version
}

func createAppToken(t *testing.T, c *testCluster, name, prefix string) string {
	t.Helper()
	token, _, err := c.Admin().CreateAPIToken(rig.Context(t), admin.APITokenRequest{Name: name, Role: admin.RoleApp, Prefix: prefix})
	rig.Must(t, err)
	return token
}

// TestApps gives each subtest its own session type and token on one cluster.
func TestApps(t *testing.T) {
	t.Parallel()
	c := startCluster(
		t,
		testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Web, cfg.HTTPAddr = &server.Web{}, "127.0.0.1:0" }},
	)
	a := c.Admin()
	t.Cleanup(func() { // after the subtests
		top, err := a.Top(context.Background(), admin.TopRequest{})
		rig.Must(t, err)
		for _, want := range []string{"call labels:add", "query labels:get", "task task:work"} {
			if !slices.ContainsFunc(top.Methods, func(m admin.MethodStats) bool { return m.Kind+" "+m.Method == want }) {
				t.Errorf("top lacks the apps' %s: %+v", want, top.Methods)
			}
		}
	})
	for typ, test := range map[string]func(*testing.T, *testCluster, *appSession, func() *scriptedApp){
		"labels": testAppLabels, "refusals": testAppRefusals, "absent": testAppAbsent, "deploy": testAppDeploy, "killer": testAppKiller,
		"move": testAppMove, "task": testAppTask, "nonsense": testAppNonsense, "revoked": testAppRevoked,
		"waiting": testAppWaiting, "inactive": testAppInactive, "items": testAppItems, "echo": testAppEcho, "placed": testAppPlaced,
	} {
		t.Run(typ, func(t *testing.T) {
			t.Parallel()
			token := createAppToken(t, c, typ, typ+":")
			test(t, c, openAppSession(t, c, typ), func() *scriptedApp { return connectApp(t, c, token, typ) })
		})
	}
}

// testAppLabels: a label follows committed changes only, and a failed handler changes nothing.
func testAppLabels(t *testing.T, _ *testCluster, s *appSession, connect func() *scriptedApp) {
	a := connect()
	done := s.clientCall("add", `{"n":1}`)
	first := a.expect("run")
	a.respond(first, "result", `"reply":1,"put":{"a":1,"b":null}`)
	done("1")
	if label := s.expectState(a, `{"a":1,"b":null}`); label != first.Next {
		t.Errorf("the label is %s after a change to %s", label, first.Next)
	}
	for members, want := range map[string]string{
		`"error":{"code":"sold_out","message":"no"}`:                "application_error",
		`"error":{"code":"retry"}`:                                  "application_error",
		`"pushes":[{"topic":"no spaces"}]`:                          "bad_payload",
		`"alarms":[{"name":"unknown"}]`:                             "bad_payload",
		`"delete":7`:                                                "bad_payload",
		`"pushes":[` + strings.Repeat("{},", 100_000) + `{}]`:       "value_too_large",
		`"reply":"` + strings.Repeat("x", wire.ReplyBytesMax) + `"`: "reply_too_large",
	} {
		done = s.call("add", "")
		m := a.expect("run")
		if m.Version != first.Next {
			t.Errorf("the label changed to %s after a failed call", m.Version)
		}
		a.respond(m, "result", `"put":{"a":2},`+members)
		done(want)
	}
	if label := s.expectState(a, `{"a":1,"b":null}`); label != first.Next {
		t.Errorf("failed calls changed the label")
	}

	// The log refuses the changes of a run that the app has cached.
	done = s.call("add", "")
	dropped, alarms := a.expect("run"), ""
	for i := range wire.AlarmsMax + 1 {
		alarms += fmt.Sprintf(`,{"name":"work","key":"%d"}`, i)
	}
	a.respond(dropped, "result", `"put":{"a":3},"tasks":[`+alarms[1:]+`]`)
	done("too_many")
	done = s.call("add", "")
	a.respond(a.expect("run"), "result", `"put":{"a":4},"delete":["b"]`)
	done("null")
	if label := s.expectState(a, `{"a":4}`); label == dropped.Next {
		t.Errorf("the label of a dropped run names another state")
	}
}

func testAppRefusals(t *testing.T, c *testCluster, s *appSession, connect func() *scriptedApp) {
	connect()
	s.call("missing", "")("unknown_method")
	s.query("add")("not_read_only")
	s.clientCall("reset", "")("permission_denied")
	s.clientCall("kv.push", "forged")("permission_denied")
	s.call("kv.put", "\x0bbaton.app/a\x011")("bad_key")
	for _, input := range []string{"{", "\"\xff\"", strings.Repeat("[", 101) + strings.Repeat("]", 101)} {
		s.call("add", input)("bad_payload")
	}
	openAppSession(t, c, "uncovered").call("add", "")("unknown_method")

	if got := connectApp(t, c, createAppToken(t, c, "narrow", "narrow:"), "other").expect("error").Code; got != "permission_denied" {
		t.Errorf("an app whose token covers none of its types got %s", got)
	}
	backend, _, err := c.Admin().CreateAPIToken(s.ctx, admin.APITokenRequest{Name: "backend"})
	rig.Must(t, err)
	for _, token := range []string{"", "guess", backend} {
		if _, resp, err := dialApp(s.ctx, c.User[0], token); err == nil || resp.StatusCode != http.StatusUnauthorized {
			t.Errorf("the token %q: %v", token, err)
		}
	}
}

// testAppAbsent: without an app, calls wait and alarms are kept, and neither blocks the session.
func testAppAbsent(t *testing.T, c *testCluster, s *appSession, connect func() *scriptedApp) {
	a := connect()
	awaitReports(t, c, "absent", len(c.Nodes))
	done := s.call("add", "")
	m := a.expect("run")
	for _, ws := range a.conns {
		a.write(ws, `{"type":"leaving"}`)
	}
	a.expect("drained")
	a.expect("drained")
	a.respond(m, "result", `"alarms":[{"name":"ring","input":7}]`)
	a.expect("drained")
	done("null")

	waiting := []func(string){s.call("add", ""), s.clientCall("add", ""), s.query("get")}
	awaitReports(t, c, "absent", 0)
	moveAway(t, c, s)
	a = connect()
	kinds := ""
	for range 4 {
		m := a.expect("run")
		kinds += m.Kind + " " + string(m.Input) + ";"
		a.respond(m, "result", `"reply":1`)
	}
	for _, done := range waiting {
		done("1")
	}
	if strings.Count(kinds, "alarm 7;") != 1 || strings.Count(kinds, "call null;") != 2 {
		t.Errorf("the runs were %s", kinds)
	}
}

// moveAway moves a session to another node.
func moveAway(t *testing.T, c *testCluster, s *appSession) {
	t.Helper()
	target := "n1"
	if s.client.Owner().Name == target {
		target = "n2"
	}
	_, err := c.Admin().Migrate(s.ctx, admin.MigrateRequest{Session: s.id, To: target})
	rig.Must(t, err)
}

// testAppDeploy: an app that leaves finishes its run, and the next run goes to the other app.
func testAppDeploy(t *testing.T, _ *testCluster, s *appSession, connect func() *scriptedApp) {
	old := connect()
	done := s.clientCall("add", "")
	m := old.expect("run")
	next := connect()
	old.write(m.from, `{"type":"leaving"}`)
	old.respond(m, "result", `"reply":1,"put":{"a":1}`)
	old.expect("drained")
	done("1")
	s.expectState(next, `{"a":1}`)
}

// testAppKiller: a call fails after four lost apps. An isolated call that has not started is not blamed.
func testAppKiller(t *testing.T, _ *testCluster, s *appSession, connect func() *scriptedApp) {
	a := connect()
	done := s.call("add", "")
	for i, started := range []bool{false, false, false, true, false, true} {
		m := a.expect("run")
		if m.Isolate != (i >= 2) {
			t.Fatalf("attempt %d: isolate is %t", i+1, m.Isolate)
		}
		if started {
			a.respond(m, "started", "")
		}
		next := connect()
		a.disconnect()
		a = next
	}
	done("app_crashed")
	s.expectState(a, `{}`)
}

// testAppMove: a move does not wait for an app, and ignores its late result.
func testAppMove(t *testing.T, c *testCluster, s *appSession, connect func() *scriptedApp) {
	a := connect()
	done := s.clientCall("add", "")
	before := a.expect("run")
	awaitReports(t, c, "move", len(c.Nodes))
	moveAway(t, c, s)
	after := <-a.inbox
	other := <-a.inbox
	if after.Type == "cancel" { // they come from different nodes
		after = other
	}
	if after.Request != before.Request || after.from == before.from {
		t.Fatalf("after the move: %+v", after)
	}
	a.respond(before, "result", `"reply":1,"put":{"old":1}`)
	a.respond(after, "result", `"reply":2,"put":{"new":1}`)
	done("2")
	s.expectState(a, `{"new":1}`)
}

// testAppTask: a task resumes from its checkpoint after its app was lost, which costs it no attempt.
func testAppTask(t *testing.T, _ *testCluster, s *appSession, connect func() *scriptedApp) {
	a, pushes := connect(), make(chan string, 10)
	s.client.OnPush(func(p baton.Push) { pushes <- string(p.Payload) })
	done := s.call("add", "")
	a.respond(a.expect("run"), "result", `"tasks":[{"name":"work","key":"k","input":5}]`)
	done("null")
	first := a.expect("task")
	a.respond(first, "emit", `"value":"a"`)
	a.expect("ack")
	a.respond(first, "checkpoint", `"value":1`)
	a.expect("ack")
	if got, want := <-pushes, "work\n"+`{"key":"k","attempt":1,"index":0,"value":"a"}`; got != want {
		t.Errorf("the push is %q, want %q", got, want)
	}
	done = s.query("get")
	m := a.expect("run")
	if want := `[{"name":"work","key":"k","attempts":1,"outputs":1,"checkpoint":1}]`; string(m.Tasks) != want {
		t.Errorf("the tasks are %s, want %s", m.Tasks, want)
	}
	a.respond(m, "result", "")
	done("null")

	next := connect()
	a.disconnect()
	second := next.expect("task")
	if second.Attempt != 2 || !second.Suspect || string(second.Checkpoint) != "1" || string(second.Input) != "5" ||
		second.Request != first.Request {
		t.Errorf("the second attempt is %+v", second)
	}
	next.respond(second, "result", `"reply":6`)
	if m = next.expect("run"); m.Kind != "task_result" || m.Name != "work" || m.Key != "k" || string(m.Input) != "6" {
		t.Errorf("the result arrives as %+v", m)
	}
	next.respond(m, "result", `"close":true`)
	<-s.client.Done()
}

// testAppNonsense: an app that violates the protocol gets a typed error, and another app runs its call.
func testAppNonsense(t *testing.T, _ *testCluster, s *appSession, connect func() *scriptedApp) {
	for frame, want := range map[string]string{
		`{"type":"result"}`:                        "bad_request",
		`[{"type":"result","id":"one"}]`:           "bad_request",
		`[{"type":"result","id":9999}]`:            "bad_request",
		`[{"type":"hello"}]`:                       "bad_request",
		"[" + strings.Repeat("{},", 1<<16) + "{}]": "bad_request",
		`["` + strings.Repeat("x", 8<<20-3) + `"]`: "frame_too_large",
	} {
		a := connect()
		done := s.call("add", "")
		m := a.expect("run")
		rig.Must(t, m.from.Write(s.ctx, websocket.MessageText, []byte(frame)))
		if got := a.expect("error").Code; got != want {
			t.Errorf("%.40s: %s, want %s", frame, got, want)
		}
		a.disconnect()
		a = connect()
		a.respond(a.expect("run"), "result", `"reply":1`)
		done("1")
		for _, ws := range a.conns {
			a.write(ws, `{"type":"leaving"}`)
			a.expect("drained")
		}
	}
}

// testAppRevoked: an app whose token was revoked gets no further run, and its results are ignored.
func testAppRevoked(t *testing.T, c *testCluster, s *appSession, connect func() *scriptedApp) {
	a, token := connect(), createAppToken(t, c, "successor", "revoked:")
	done := s.call("add", "")
	m := a.expect("run")
	_, err := c.Admin().RevokeAPIToken(s.ctx, "revoked")
	rig.Must(t, err)
	// The write fails if the node has already closed the connection.
	_ = m.from.Write(s.ctx, websocket.MessageText, fmt.Appendf(nil, `[{"type":"result","id":%d,"reply":0}]`, m.ID))
	for range a.conns {
		if got := a.expect("error").Code; got != "revoked" {
			t.Errorf("the app got %s", got)
		}
	}
	a = connectApp(t, c, token, "revoked")
	a.respond(a.expect("run"), "result", `"reply":1`)
	done("1")
}

// testAppWaiting: a call that waits for an app does not block later calls through the same node, and
// keeps its idempotency key.
func testAppWaiting(t *testing.T, _ *testCluster, s *appSession, connect func() *scriptedApp) {
	a := connect()
	done := s.call("add", "")
	first := a.expect("run")
	a.disconnect()
	s.call("kv.push", "1")("")
	a = connect()
	second := a.expect("run")
	a.respond(second, "result", `"reply":1`)
	done("1")
	if second.Request != first.Request {
		t.Errorf("the idempotency key has changed from %s to %s", first.Request, second.Request)
	}
}

// testAppInactive: queries of an inactive session have the same label until its state changes.
func testAppInactive(t *testing.T, _ *testCluster, s *appSession, connect func() *scriptedApp) {
	a := connect()
	s.id = "inactive:2"
	_, _, err := s.node.OpenSession(s.ctx, server.SessionOptions{ID: s.id})
	rig.Must(t, err)
	first := s.expectState(a, `{}`)
	if second := s.expectState(a, `{}`); second != first {
		t.Errorf("the label has changed from %s to %s", first, second)
	}
}

// testAppEcho: an app's method hides the built-in one.
func testAppEcho(_ *testing.T, _ *testCluster, s *appSession, connect func() *scriptedApp) {
	a := connect()
	done := s.clientCall("echo", "1")
	a.respond(a.expect("run"), "result", `"reply":2`)
	done("2")
	s.id = "plain"
	_, _, err := s.node.OpenSession(s.ctx, server.SessionOptions{ID: s.id})
	rig.Must(s.t, err)
	s.call("echo", "1")("1")
}

// testAppPlaced: an app reaches only the last node. That node gets the new sessions, and the status reports the others.
func testAppPlaced(t *testing.T, c *testCluster, s *appSession, connect func() *scriptedApp) {
	a, last := connect(), len(c.Nodes)-1
	awaitReports(t, c, "placed", len(c.Nodes))
	for _, ws := range a.conns[:last] {
		rig.Must(t, ws.CloseNow())
	}
	rig.Eventually(t, "the status reports the nodes without the app", func() bool {
		st := statusAt(t, c, s.node)
		isWell := func(n admin.NodeStatus) bool {
			return !slices.ContainsFunc(
				n.Faults,
				func(f admin.Fault) bool { return f.Code == admin.FaultNoApp && strings.Contains(f.Message, "placed:") },
			)
		}
		return !st.Healthy && len(slices.DeleteFunc(st.Nodes, isWell)) == last
	})
	awaitReports(t, c, "placed", 1)
	for i := range 6 {
		s.id = fmt.Sprint("placed:new", i)
		if i%2 == 0 {
			_, _, err := s.node.OpenSession(s.ctx, server.SessionOptions{ID: s.id})
			rig.Must(t, err)
		} else {
			_, err := c.Client(c.User[0]).Open(s.ctx, baton.OpenOptions{ID: s.id})
			rig.Must(t, err)
		}
		if info, err := c.Admin().Session(s.ctx, s.id); err != nil || info.Owner != "n3" {
			t.Errorf("%s is on %q: %v", s.id, info.Owner, err)
		}
	}
	awaitHealth(t, s.node, "ready", well)
}

// TestUnknownTypeFailsPromptly: while apps are connected, a request for a type that none has ever served does not wait for its deadline.
func TestUnknownTypeFailsPromptly(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Web = &server.Web{} }})
	connectApp(t, c, createAppToken(t, c, "app", ""), "cart")
	s := openAppSession(t, c, "crat")
	s.call("add", "")("no_app")
	if deadline, _ := s.ctx.Deadline(); time.Until(deadline) < time.Second {
		t.Error("the call has waited for its deadline")
	}
}

// TestNoOpenWhileTheAppIsAway: a session that was opened without its type would get its opener's TTL.
func TestNoOpenWhileTheAppIsAway(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Web = &server.Web{} }})
	token := createAppToken(t, c, "app", "")
	app := connectApp(t, c, token, "cart")
	awaitReports(t, c, "cart", len(c.Nodes))
	app.disconnect()
	awaitReports(t, c, "cart", 0)
	open := func(ctx context.Context, id string) error {
		_, _, err := c.Nodes[0].OpenSession(ctx, server.SessionOptions{ID: id})
		return err
	}
	briefly, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if open(briefly, "cart:1") == nil {
		t.Error("the session was opened without its app")
	}
	rig.Must(t, open(rig.Context(t), "other:1"))
	connectApp(t, c, token, "cart")
	rig.Must(t, open(rig.Context(t), "cart:1"))
}

// TestQueryWaitsForApp: a node's query waits for an app beyond the time limit of handlers. The status names the app,
// although the cluster has never had it, as after a restore.
func TestQueryWaitsForApp(t *testing.T) {
	t.Parallel()
	c := startCluster(
		t,
		testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.Web, cfg.HandlerTimeout = &server.Web{}, 20*time.Millisecond }},
	)
	createAppToken(t, c, "app", "cart:")
	s := openAppSession(t, c, "cart")
	ctx, cancel := context.WithTimeout(s.ctx, 300*time.Millisecond)
	defer cancel()
	if _, err := s.node.Query(ctx, s.id, "get", nil); wire.CodeOf(err) != wire.Code_NO_APP {
		t.Errorf("the query failed with %v", err)
	}
	if st := statusAt(t, c, s.node); st.Healthy || !strings.Contains(st.WhyUnhealthy(0), "cart:* (no_app)") {
		t.Errorf("healthy: %v; %s", st.Healthy, st.WhyUnhealthy(0))
	}
}

func testAppItems(t *testing.T, c *testCluster, s *appSession, connect func() *scriptedApp) {
	const readAll = `"select":{"list":"l","limit":10}`
	wantPage := func(a *scriptedApp, m appMessage, members, want string) {
		t.Helper()
		a.respond(m, "read", members)
		if got := string(a.expect("page").Items); got != want {
			t.Fatalf("the page has %s, want %s", got, want)
		}
	}
	lost := connect()
	done := s.call("add", "1")
	wantPage(lost, lost.expect("run"), readAll+`,"edits":[{"op":"append","list":"l","value":"lost"}]`, `[{"number":1,"value":"lost"}]`)
	lost.disconnect()

	a := connect()
	m := a.expect("run")
	wantPage(a, m, readAll, "") // the edits of the lost app are void
	a.respond(m, "result", `"edits":[{"op":"append","list":"l","value":{"a":1}},{"op":"set","map":"m","key":"k","bytes":"/w=="}]`)
	done("null")

	done = s.query("get")
	m = a.expect("run")
	wantPage(a, m, readAll+`,"edits":[{"op":"clear","list":"l"}]`, `[{"number":1,"value":{"a":1}}]`) // a query changes nothing
	wantPage(a, m, `"select":{"map":"m","key":"k","bytes":true}`, `[{"key":"k","bytes":"/w=="}]`)
	a.respond(m, "read", `"select":{"map":"m","key":"k"}`)
	a.expect("cancel")
	done("bad_payload")

	for edit, want := range map[string]string{
		`{"op":"append","map":"m"}`: "bad_payload", `{"op":"append","list":"m"}`: "bad_payload", `{"op":"set","list":"l","key":"a1"}`: "bad_payload",
		`{"op":"set","list":"l","number":3}`: "bad_key", `{"op":"append","list":"a list"}`: "bad_key",
	} {
		done = s.call("add", "1")
		if m = a.expect("run"); string(m.Lists) != `{"l":1}` {
			t.Errorf("the lists are %s", m.Lists)
		}
		a.respond(m, "result", `"edits":[{"op":"append","list":"l"},`+edit+`]`)
		done(want)
	}
	if page, err := c.Admin().
		ReadItems(s.ctx, admin.ItemsRequest{ID: s.id, Collection: "l"}); err != nil || page.Collection.Name != "app:l" ||
		len(page.Items) != 1 {
		t.Errorf("the operator reads %+v, %v", page, err)
	}
}

// statusAt returns the status as one node sees it.
func statusAt(t *testing.T, c *testCluster, n *server.Node) admin.Status {
	t.Helper()
	a, err := admin.Dial(t.Context(), admin.Config{Addrs: []string{n.MgmtAddr()}, PKI: c.PKI})
	rig.Must(t, err)
	defer a.Close()
	st, err := a.Status(t.Context())
	rig.Must(t, err)
	return st
}
