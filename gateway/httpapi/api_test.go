package httpapi_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

func TestAPI(t *testing.T) {
	c := startCluster(t, 3)
	tests := []struct {
		name string
		run  func(*testing.T, client)
	}{
		{"sessions", testSessions}, {"calls", testCalls}, {"keys", testKeys}, {"malformed", testMalformed}, {"origins", testOrigins},
		{"tokens", testAPITokens}, {"tickets", testTickets}, {"pages open", testPagesOpen}, {"listen tokens", testListenTokens},
		{"pushes", testPushes}, {"gaps", testGaps}, {"lives", testLives}, {"late copies", testLateCopies}, {"user rate", testUserRate},
		{"logins", testLogins}, {"lists", testLists}, {"open tokens", testOpenTokens}, {"revocations", testRevocations},
		{"create", testCreate}, {"listeners restart the TTL", testEventStreamRestartsTheTTL},
		{"web servers", testWebLogins}, {"import", testLoginImport}, {"socket", testSocket}, {"calls on a socket", testSocketCalls},
		{"saves together", testSavesTogether}, {"updates", testUpdates},
		{"listings", testListings}, {"slow queries", testSlowQueries}, {"stop", testStop},
	}
	passed := 0
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			test.run(t, c.backend(t))
			passed++
		})
	}
	for path, item := range c.spec.Paths.Map() {
		for method, op := range item.Operations() {
			if passed == len(tests) && !c.succeeded[op.OperationID] {
				t.Errorf("%s %s is in the OpenAPI file, but never succeeded", method, path)
			}
		}
	}
}

func testSessions(t *testing.T, b client) {
	secret := bytes.Repeat([]byte{7}, 32)
	options := fmt.Sprintf(`{"ttl_s":60,"secret":%q}`, base64.StdEncoding.EncodeToString(secret))
	want := fmt.Sprintf(`{"id":"a/b","ticket":%q}`, baton.Ticket("a/b", secret))
	b.expect("201 "+want, "PUT a%2Fb", options)
	b.at(1).expect("200 "+want, "PUT a%2Fb", options)
	b.expect(`200 {"id":"a/b"}`, "PUT a%2Fb", "")
	b.expect(`200 {"id":"a/b"}`, "PUT a%2Fb", strings.Replace(options, "BwcH", "AAAA", 1))
	b.at(2).expect("204", "DELETE a%2Fb", "")
	b.expect("404 session_closed", "DELETE a%2Fb", "")
	b.expect("404 unknown_session", "POST never/calls/add", "")
	b.expect("200 1", "POST a%2Fb/calls/add?open", "")
	b.with("Authorization", "").expect("200", "GET /v1/openapi.json", "")
}

func testCalls(t *testing.T, b client) {
	keyed := b.with("Idempotency-Key", "k1")
	for node, want := range []string{"", "true", "true"} {
		if got := keyed.at(node).expect("200 1", "POST calls/calls/add?open", "{}").header.Get("Idempotent-Replayed"); got != want {
			t.Errorf("Idempotent-Replayed at node %d is %q", node, got)
		}
	}
	keyed.expect("422 idempotency_key_reused", "POST calls/calls/add", "[]")
	b.expect("200 2", "POST calls/calls/add", "")
	b.expect("200 null", "POST calls/calls/secret", "")
	b.expect("200 \xff", "POST calls/calls/bytes", "")
	b.expect(`409 {"code":"application_error","message":"no tea","app_code":"sold_out"}`, "POST calls/calls/refuse", "")
	b.expect("500 handler_error", "POST calls/calls/fail", "")
	b.expect("404 unknown_method", "POST calls/calls/missing", "")
	b.expect("400 not_read_only", "GET calls/queries/add", "")
	b.expect("200 [1, 2]", "POST calls/queries/echo", "[1, 2]")
	echo := b.at(1).expect(`200 "a&b"`, "GET calls/queries/echo?input="+url.QueryEscape(`"a&b"`), "")
	if got := echo.header.Get("Baton-Last-Push"); !strings.HasPrefix(got, "2-") {
		t.Errorf("Baton-Last-Push is %q", got)
	}
	if r := b.with("Baton-Timeout-Ms", "20").
		expect("504 deadline_exceeded", "POST calls/calls/block", ""); !strings.Contains(
		r.body,
		`"retryable":true`,
	) {
		t.Errorf("a timeout is not retryable: %s", r.body)
	}
	rig.Eventually(t, "the request is counted", func() bool {
		return b.c.hasMetric(0, `baton_http_requests_total{code="idempotency_key_reused",route="call"} 1`)
	})
	b.with("Origin", "https://elsewhere.test").expect("403 permission_denied", "POST calls/calls/add", "")
	if !b.c.hasMetric(0, `baton_refusals_total{code="permission_denied"} 1`) {
		t.Error("the refusal is not counted")
	}
}

func testUpdates(t *testing.T, b client) {
	b.expect("404 unknown_session", "POST update/keys", `{"set":{"a":1}}`)
	b.expect("409 condition_failed", "POST update/keys?open", `{"if_version":"other"}`)
	b.expect("404 unknown_session", "GET update/keys", "")
	b.expect("200 null", "POST update/keys?open", `{"set":{"a":"<b>","b":[1, 2],"c":null},"ttl_s":"never"}`)
	b.at(1).expect("200 null", "POST update/keys", `{"delete":["b"],"deadline_ms":32503680000000}`)
	for _, body := range []string{`{"user":"eve"}`, `{"ttl_s":0}`, `{"ttl_s":1.5}`, `{"deadline_ms":1800000000000000}`, `{"put":{}}`} {
		b.expect("400 bad_request", "POST update/keys", body)
	}
	b.expect("400 bad_key", "POST update/keys", `{"delete":["baton.app/state"]}`)
	const want = `{"keys":{"a":"<b>","c":null},"ttl_s":"never","deadline_ms":32503680000000,`
	if r := b.at(2).expect("200", "GET update/keys?peek", ""); !strings.HasPrefix(r.body, want) || r.header.Get("Baton-Leader") == "" {
		t.Errorf("got %s with the header %v", r.body, r.header)
	}

	var opened struct{ Ticket string }
	rig.Must(t, json.Unmarshal([]byte(b.expect("201", "PUT ticketed", "").body), &opened))
	page := b.with("Authorization", "Bearer "+opened.Ticket).with("Baton-Credentials", "eve")
	page.expect("200 null", "PUT ticketed/keys/a", "1")
	page.expect("403 permission_denied", "GET ticketed/keys", "")
	page.expect("403 permission_denied", "POST ticketed/keys", `{"ttl_s":60}`)
}

func testKeys(_ *testing.T, b client) {
	b.expect("200 null", "PUT keys/keys/a%2Fb?open", `{"x": 1}`)
	b.at(1).expect(`200 {"x":1}`, "GET keys/keys/a%2Fb", "")
	b.at(1).expect("200 []", "GET keys/collections", "")
	b.expect("200 false", "POST keys/keys/a%2Fb/cas", `{"value": 2}`)
	b.expect("200 true", "POST keys/keys/a%2Fb/cas", `{"old": { "x":1 }, "value": null}`)
	b.expect("200 true", "POST keys/keys/a%2Fb/cas", `{"old": null, "value": 2}`)
	b.expect("200 3", "POST keys/keys/a%2Fb/incr", "")
	for range 2 {
		b.with("Idempotency-Key", "k").expect("200 -2", "POST keys/keys/a%2Fb/incr", `{"by":-5}`)
	}
	b.expect("200 true", "DELETE keys/keys/a%2Fb", "")
	b.expect("200 false", "DELETE keys/keys/a%2Fb", "")
	b.expect("404 key_not_found", "GET keys/keys/a%2Fb", "")
	b.expect("200 true", "POST keys/keys/new/cas", `{"value": 2}`)
}

func testMalformed(_ *testing.T, b client) {
	b.expect("201", "PUT bad", "")
	for _, test := range [][3]string{
		{"404 unknown_route", "GET /v1/nothing"}, {"404 unknown_route", "POST bad/calls/a/b"}, {"405 unknown_route", "GET bad/calls/add"},
		{"400 bad_session_id", "PUT " + strings.Repeat("x", 129)}, {"400 bad_session_id", "PUT %00"},
		{"400 bad_request", "POST bad/calls/baton.push"}, {"400 bad_request", "POST bad/calls/%ff"}, {"400 bad_key", "GET bad/keys/%ff"},
		{"400 bad_payload", "POST bad/calls/add", "{"}, {"400 bad_payload", "POST bad/calls/add", "\"\xff\""},
		{"400 bad_payload", "GET bad/queries/echo?input=tea"}, {"400 bad_payload", "PUT bad/keys/k"},
		{"400 bad_request", "GET bad/queries/echo?open"}, {"400 bad_request", "GET bad/queries/echo?input=%"}, {"400 bad_request", "GET bad/pushes?after=-1"},
		{"400 bad_request", "GET bad/pushes?after=7"}, {"400 bad_request", "GET bad/pushes?after=7-0-0"},
		{"400 bad_request", "PUT bad", `{"ttl":1}`}, {"400 bad_request", "PUT bad", `{"ttl_s":9999999999999}`}, {"400 bad_request", "PUT bad", `{"secret":"AA=="}`},
		{"400 bad_request", "POST bad/keys/k/cas", "{}"}, {"400 bad_request", "POST bad/keys/k/incr", `{"by":0.5}`},
		{"400 bad_request", "POST bad/listen-tokens", `{"ttl_s":3601}`},
	} {
		b.expect(test[0], test[1], test[2])
	}
	b.with("Idempotency-Key", strings.Repeat("k", 256)).expect("400 bad_request", "POST bad/calls/add", "")
	b.with("Baton-Timeout-Ms", "soon").expect("400 bad_request", "POST bad/calls/add", "")

	largest := `"` + strings.Repeat("x", wire.ValueBytesMax-2) + `"`
	chunked := func(s string) io.Reader { return io.MultiReader(strings.NewReader(s)) } // hides the length
	b.expect("200", "POST bad/queries/echo", largest)
	b.check("200 "+largest, b.send("POST bad/queries/echo", chunked(largest)))
	b.check("413 request_too_large", b.send("POST bad/queries/echo", chunked(largest+" ")))
	b.check("413 request_too_large", b.sendRaw("POST /v1/sessions/bad/calls/add", "Content-Length: 9999999999\r\n\r\n"))
	b.check("400 bad_request", b.sendRaw("POST /v1/sessions/bad/calls/add", "Transfer-Encoding: chunked\r\n\r\nnonsense\r\n"))
	b.expect("404 key_not_found", "GET bad/keys/n", "") // no request has run
}

func testOrigins(t *testing.T, b client) {
	page := b.with("Origin", allowedOrigin)
	h := page.with("Authorization", "").expect("204", "OPTIONS cors/calls/add", "").header
	if h.Get("Access-Control-Allow-Origin") != allowedOrigin ||
		!strings.Contains(h.Get("Access-Control-Allow-Headers"), "Idempotency-Key") {
		t.Errorf("preflight: %v", h)
	}
	if h := page.expect("404", "POST cors/calls/add", "").header; h.Get("Access-Control-Allow-Origin") != allowedOrigin {
		t.Errorf("a page cannot read an error: %v", h)
	}
	foreign := b.with("Origin", "https://evil.example").expect("403 permission_denied", "PUT cors", "").header
	if foreign.Get("Access-Control-Allow-Origin") != "" {
		t.Errorf("another origin may read the response: %v", foreign)
	}
	b.with("Origin", "http://localhost:3000").expect("201", "PUT cors", "")
}

func testAPITokens(t *testing.T, b client) {
	as := func(req admin.APITokenRequest) client { return b.as(b.c.createToken(t, req)).at(2) }
	b.expect("201", "PUT cart:1", "")
	b.with("Authorization", "").expect("401 not_authorised", "POST cart:1/calls/add", "")
	b.as("guess").expect("401 token_unknown", "POST cart:1/calls/add", "")
	as(admin.APITokenRequest{Name: "team", Role: admin.RoleDashboard}).expect("403 permission_denied", "GET cart:1/queries/echo", "")
	as(admin.APITokenRequest{Name: "app", Role: admin.RoleApp}).expect("403 permission_denied", "GET cart:1/queries/echo", "")

	reader := as(admin.APITokenRequest{Name: "reader", Permission: "listen"})
	reader.expect("200", "GET cart:1/queries/echo", "")
	reader.expect("403 permission_denied", "POST cart:1/calls/add", "")
	reader.expect("403 permission_denied", "POST cart:2/listen-tokens?open", "")

	shop := as(admin.APITokenRequest{Name: "shop", Prefix: "cart:", Permission: "call"})
	shop.expect("200 1", "POST cart:2/calls/add?open", "")
	for _, line := range []string{"POST other/calls/add?open", "POST cart:1/calls/secret", "DELETE cart:1", "PUT cart:3"} {
		shop.expect("403 permission_denied", line, "")
	}

	link := shop.expect("200", "POST cart:1/listen-tokens", "").field("url")
	page := b.with("Authorization", "").at(1)
	own, pages := shop.listen("cart:1/pushes").expect("0"), page.listen(link).expect("0")
	change, err := b.c.admin.RevokeAPIToken(rig.Context(t), "shop")
	if err != nil || len(change.Unreachable) > 0 {
		t.Fatal(change, err)
	}
	for node := range b.c.nodes {
		shop.at(node).expect("401 token_unknown", "GET cart:1/queries/echo", "")
	}
	own.expect("end token_revoked", "EOF")
	pages.expect("end token_revoked", "EOF")
	as(admin.APITokenRequest{Name: "shop"}) // the same name does not revive the listen token
	page.expect("401 token_unknown", "GET "+link, "")

	// A request that holds back its body does not outlast its token.
	late := as(admin.APITokenRequest{Name: "late"}).with("Expect", "100-continue")
	revoke := onRead(func() { _, _ = b.c.admin.RevokeAPIToken(rig.Context(t), "late") })
	late.check("401 token_unknown", late.send("PUT cart:late", io.MultiReader(revoke, strings.NewReader("{}"))))
}

// narrowTicket returns a ticket that gives at most the permission p.
func narrowTicket(t *testing.T, ticket string, p baton.Permission) string {
	var content struct {
		ID     string
		Secret []byte
	}
	rig.Must(t, json.NewDecoder(base64.NewDecoder(base64.StdEncoding, strings.NewReader(ticket))).Decode(&content))
	return baton.Ticket(content.ID, baton.NarrowSecret(content.Secret, p))
}

func testTickets(t *testing.T, b client) {
	ctx := rig.Context(t)
	ticket := b.expect("201", "PUT room", `{"shared":true,"identity":"ada"}`).field("ticket")
	page := b.as(ticket).at(1)
	ada, bob := page.with("Baton-Credentials", "ada"), page.with("Baton-Credentials", "bob")
	bob.expect(`200 "bob"`, "POST room/calls/whoami", "")
	bob.expect("403 permission_denied", "DELETE room", "")
	ada.expect("403 permission_denied", "POST room/calls/secret", "")
	ada.expect("403 permission_denied", "POST room/calls/add?open", "")
	ada.expect("401 token_wrong_session", "POST other/calls/add", "")
	ada.as(baton.Ticket("room", make([]byte, 32))).expect("401 bad_secret", "GET room/queries/echo", "")
	listener := ada.as(narrowTicket(t, ticket, baton.PermitListen))
	listener.expect("200", "GET room/queries/echo", "")
	listener.expect("403 permission_denied", "POST room/calls/add", "")

	// Each credential has its own idempotency keys.
	ada.with("Idempotency-Key", "k").expect("200 1", "POST room/calls/add", "")
	bob.with("Idempotency-Key", "k").expect("200 2", "POST room/calls/add", "")

	link := bob.expect("200", "POST room/listen-tokens", "").field("url")
	bobs, adas := bob.listen("room/pushes").expect("2"), ada.listen("room/pushes").expect("2")
	_, err := b.c.admin.Disconnect(ctx, admin.DisconnectRequest{Identity: "bob"})
	rig.Must(t, err)
	bobs.expect("end revoked", "EOF")
	bob.expect("401 revoked", "GET room/queries/echo", "")
	b.with("Authorization", "").expect("401 revoked", "GET "+link, "")

	replaced, err := b.c.nodes[0].Access().ReplaceSecret(ctx, admin.ReplaceSecretRequest{Session: "room"})
	rig.Must(t, err)
	adas.expect("end bad_secret", "EOF")
	ada.expect("401 bad_secret", "POST room/calls/add", "")
	ada.as(baton.Ticket("room", replaced.Secret)).expect("204", "DELETE room", "")

	own := b.as(b.expect("201", "PUT own", `{"identity":"ada"}`).field("ticket"))
	own.with("Baton-Credentials", "eve").expect("401 not_authorised", "GET own/queries/echo", "")
	own.with("Baton-Credentials", "ada").expect("200", "GET own/queries/echo", "")
}

func testPagesOpen(t *testing.T, b client) {
	page := b.with("Authorization", "")
	page.expect("401 not_authorised", "PUT mine", "")
	page.expect("413 request_too_large", "PUT mine", strings.Repeat(" ", 5000))
	ada := page.with("Baton-Credentials", "ada")
	ada.expect("403 permission_denied", "PUT mine", `{"identity":"eve"}`)
	ada.as(ada.expect("201", "PUT mine", "").field("ticket")).expect(`200 "ada"`, "POST mine/calls/whoami", "")
	page.with("Baton-Credentials", "eve").expect(`200 {"id":"mine"}`, "PUT mine", "")

	token, err := b.c.admin.CreateOpenToken(rig.Context(t), admin.OpenTokenRequest{Session: "invited"})
	rig.Must(t, err)
	invited := page.with("Baton-Credentials", token.Token)
	invited.expect("401 token_wrong_session", "PUT uninvited", "")
	invited.expect("201", "PUT invited", "")
	invited.expect("401 token_used", "PUT invited", "")
}

func testListenTokens(_ *testing.T, b client) {
	created := b.expect("200", "POST feed/listen-tokens?open", "")
	token, page := created.field("token"), b.with("Authorization", "").at(2)
	stream := page.listen(created.field("url")).expect("0")
	b.expect("200", "POST other-feed/calls/add?open", "")
	page.expect("401 token_unknown", "GET other-feed/pushes?token="+token, "")
	page.expect("401 token_unknown", "GET feed/pushes?token="+token[:len(token)-4], "")
	page.expect("401 not_authorised", "GET feed/queries/echo?token="+token, "")
	page.as(token).expect("401 token_unknown", "POST feed/calls/add", "")

	b.expect("200", "POST feed/calls/finish", "")
	stream.expect(`1 {"text":"bye"}`, "end session_closed", "EOF")
	b.expect("201", "PUT feed", "")
	page.expect("404 session_closed", "GET "+created.field("url"), "")

	// The token may expire before the stream begins, or during it.
	link := b.expect("200", "POST feed/listen-tokens", `{"ttl_s":1}`).field("url")
	_, _ = io.Copy(io.Discard, page.send("GET "+link, nil).Body)
	page.expect("401 token_expired", "GET "+link, "")
}

func testPushes(t *testing.T, b client) {
	ctx, node := rig.Context(t), b.c.nodes[0]
	b.expect("200 1", "POST news/calls/add?open", "")
	live := b.at(1).listen("news/pushes").expect("1")
	for _, payload := range []string{"[1,\r\n2]", "two\nlines", "\xff"} {
		rig.Must(t, node.Push(ctx, "news", []byte(payload)))
	}
	live.expect(`2 {"value":[1,2]}`, `3 {"text":"two\nlines"}`, `4 {"base64":"/w=="}`)
	fourth := b.lastPush("news")
	_, err := node.Migrate(ctx, "news", "n3")
	rig.Must(t, err)
	b.expect("200 2", "POST news/calls/add", "")
	live.expect(`5 {"topic":"count","value":2}`)

	b.at(2).listen("news/pushes?after=0").expect("0", `1 {"topic":"count","value":1}`, `2 {"value":[1,2]}`)
	b.with("Last-Event-ID", fourth).listen("news/pushes?after=0").expect("4", `5 {"topic":"count","value":2}`)
}

func testGaps(t *testing.T, b client) {
	b.expect("201", "PUT gaps", "")
	large := `"` + strings.Repeat("x", 400<<10) + `"`
	for range 3 { // the history holds two of them
		b.expect("200", "POST gaps/calls/kv.push", large)
	}
	b.listen("gaps/pushes?after=0").expect("0", `1 gap {"missed":1}`, `2 {"value":`+large+`}`, `3 {"value":`+large+`}`)
	b.listen("gaps/pushes?after=1-1-1").expect(`0 gap {"missed":0}`, `1 gap {"missed":1}`)
	if !b.c.hasMetric(0, "baton_http_stream_gaps_total 3") {
		t.Error("the gaps are not counted")
	}
}

func testUserRate(_ *testing.T, b client) {
	page := b.as(b.expect("201", "PUT rate", "").field("ticket"))
	greedy, large := page.with("Baton-Credentials", "greedy"), `"`+strings.Repeat("x", 900<<10)+`"`
	greedy.expect("200", "POST rate/queries/echo", large) // with its reply, this exceeds the burst
	greedy.with("Baton-Timeout-Ms", "20").expect("429 too_many", "POST rate/calls/add", "")
	page.with("Baton-Credentials", "modest").expect("200 1", "POST rate/calls/add", "")
}

// P9: slow queries for an owner on another node do not use up the calls between the two nodes.
func testSlowQueries(t *testing.T, b client) {
	const queries = 1100 // more than peer.Config.CallsMax
	ctx, cancel := context.WithCancel(rig.Context(t))
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	b.expect("201", "PUT slow", "")
	if _, err := b.c.nodes[0].Migrate(ctx, "slow", "n2"); wire.CodeOf(err) != wire.Code_SAME_NODE {
		rig.Must(t, err)
	}
	for range queries {
		running.Go(func() { _, _ = b.c.nodes[0].Query(ctx, "slow", "wait", nil) })
	}
	rig.Eventually(t, "all queries run", func() bool { return b.c.waiting.Load() == queries })
	b.expect("200 1", "POST slow/calls/add", "")
}

// testStop stops nodes, so it must be the last test of its cluster.
func testStop(t *testing.T, b client) {
	ctx, c := rig.Context(t), b.c
	_, _, err := c.nodes[1].OpenSession(ctx, server.SessionOptions{ID: "stop"})
	rig.Must(t, err)
	leaving, staying := b.listen("stop/pushes").expect("0"), b.at(2).listen("stop/pushes").expect("0")
	running, stopped := make(chan *http.Response, 1), make(chan error, 1)
	go func() {
		defer close(running)
		running <- b.send("POST stop/calls/block", nil)
	}()
	<-c.blocked
	go func() { stopped <- c.nodes[0].Shutdown(ctx) }()
	leaving.expect("EOF") // without an end event, so that the client reconnects
	close(c.release)
	b.check("200 null", <-running)
	rig.Must(t, <-stopped)

	b.at(2).expect("200 1", "POST stop/calls/add", "")
	staying.expect(`1 {"topic":"count","value":1}`)
	if testing.Short() {
		return // the rest waits for seconds
	}
	rig.Must(t, c.nodes[1].Close()) // the last node has no quorum
	staying.expect("EOF")
	b.at(2).listen("stop/pushes").expect("EOF")
}

// onRead is an empty reader that calls a function when it is read.
type onRead func()

func (f onRead) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}
