package httpapi_test

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/test/rig"
)

// testWebLogins checks the form of the operations. test/logins has their rules.
func testWebLogins(t *testing.T, b client) {
	const shop = "POST /v1/logins/shop/"
	keyed := func(key string) client { return b.at(1).with("Idempotency-Key", key) }
	const first = `{"new_cookie":"first","user":"ada","value":"MQ==","ttl_ms":60000}`
	id := keyed("1").expect("200", shop+"save", first).field("id")
	keyed("1").expect(fmt.Sprintf(`200 {"outcome":"done","id":%q}`, id), shop+"save", first)
	if r := b.at(2).expect("200", shop+"load", `{"cookie":"first"}`); r.field("user") != "ada" || r.field("value") != "MQ==" {
		t.Errorf("a load gives %s", r.body)
	}
	b.expect(`200 {"outcome":"ended"}`, "POST /v1/logins/blog/load", `{"cookie":"first"}`)
	b.expect("400 bad_request", "POST /v1/logins/Shop/load", `{"cookie":"first"}`)
	b.expect("200", shop+"prolong", `{"cookie":"first"}`)
	if r := b.expect("200", shop+"list", `{"user":"ada"}`); !strings.Contains(r.body, id) || strings.Contains(r.body, "first") {
		t.Errorf("a list gives %s", r.body)
	}
	b.expect(`200 {"outcome":"done","ended":[1,2]}`, shop+"check",
		`{"logins":[{"cookie":"first","user":"ada"},{"cookie":"first","user":"bob"},{"cookie":"never","user":"ada"}]}`)

	blog := b.as(b.c.createToken(t, admin.APITokenRequest{Name: "blog", Prefix: "login:blog:"}))
	reader := b.as(b.c.createToken(t, admin.APITokenRequest{Name: "login-reader", Permission: "listen"}))
	blog.expect("403 permission_denied", shop+"load", `{"cookie":"first"}`)
	blog.expect("403 permission_denied", shop+"list", `{"user":"ada"}`)
	reader.expect("403 permission_denied", shop+"end-all", `{"user":"ada"}`)

	b.expect(`200 {"outcome":"ended"}`, shop+"end-one", fmt.Sprintf(`{"user":"bob","id":%q}`, id))
	keyed("2").expect(`200 {"outcome":"done","count":1}`, shop+"end-all", `{"user":"ada"}`)
	keyed("3").expect("200", shop+"save", strings.Replace(first, "first", "second", 1))
	third := keyed("5").expect("200", shop+"save", strings.Replace(first, "first", "third", 1)).field("id")
	for range 2 {
		keyed("6").expect(`200 {"outcome":"done"}`, shop+"end-one", fmt.Sprintf(`{"user":"ada","id":%q}`, third))
	}
	keyed("2").expect(`200 {"outcome":"done","count":1}`, shop+"end-all", `{"user":"ada"}`)
	if r := keyed("4").expect("200", shop+"end", `{"cookie":"second","loaded_user":"ada"}`); r.field("outcome") != "done" {
		t.Errorf("a late copy has ended a later login: %s", r.body)
	}
}

func testLoginImport(t *testing.T, b client) {
	const moved = "POST /v1/logins/moved/"
	var begun struct{ Run uint64 }
	rig.Must(t, json.Unmarshal([]byte(b.expect("200", moved+"import", `{}`).body), &begun))
	hash := sha256.Sum256([]byte("former"))
	login := fmt.Sprintf(`{"cookie_sha256":%q,"user":"ada","value":"MQ==","ttl_ms":60000}`, base64.StdEncoding.EncodeToString(hash[:]))
	b.at(1).expect("200", moved+"import", fmt.Sprintf(`{"run":%d,"logins":[%s]}`, begun.Run, login))
	b.expect("200", moved+"import", fmt.Sprintf(`{"run":%d,"finish":true}`, begun.Run))
	if r := b.at(2).expect("200", moved+"load", `{"cookie":"former"}`); r.field("user") != "ada" {
		t.Errorf("a load gives %s", r.body)
	}
	b.with("Idempotency-Key", "logout").expect("200", moved+"end", `{"cookie":"former","loaded_user":"ada"}`)
	b.expect("409 condition_failed", moved+"import", `{}`)

	unknown := fmt.Sprintf(`{"hashes":["%s="]}`, strings.Repeat("A", 43))
	b.expect("400 bad_request", moved+"match", `{"hashes":["AA=="]}`)
	if r := b.at(1).expect("200", moved+"match", unknown); !strings.Contains(r.body, `"logins":[null]`) {
		t.Errorf("an unknown hash has the match %s", r.body)
	}
	b.expect("200", moved+"leave", `{}`)
	b.expect("409 condition_failed", moved+"match", unknown)
	b.expect("409 condition_failed", moved+"load", `{"cookie":"any"}`)
}

// socket is a back end's socket that has one request at a time.
type socket struct {
	t  *testing.T
	ws *websocket.Conn
}

func (cl client) dialSocket(token string) socket {
	options := &websocket.DialOptions{
		Subprotocols: []string{record.Subprotocol},
		HTTPHeader:   http.Header{"Authorization": {"Bearer " + token}},
	}
	ws, _, err := websocket.Dial(rig.Context(cl.t), "ws://"+cl.c.nodes[cl.node].UserAddr()+"/v1/socket", options)
	rig.Must(cl.t, err)
	cl.t.Cleanup(func() { _ = ws.CloseNow() })
	cl.c.mu.Lock()
	defer cl.c.mu.Unlock()
	cl.c.succeeded[cl.c.spec.Paths.Find("/v1/socket").Get.OperationID] = true
	return socket{cl.t, ws}
}

func newMessage(head, body string) []byte {
	return append(record.Record{ID: 7, Number: 30_000, Head: []byte(head), Body: []byte(body)}.Append(nil), record.Trailer...)
}

// expect sends a message. want is the beginning of the response's status and body, or "closed".
func (s socket) expect(want string, message []byte) {
	s.t.Helper()
	rig.Must(s.t, s.ws.Write(rig.Context(s.t), websocket.MessageBinary, message))
	got := "closed"
	if _, response, err := s.ws.Read(rig.Context(s.t)); err == nil {
		records, _ := record.Split(nil, response)
		got = fmt.Sprintf("%d %s", records[0].Number, records[0].Body)
	}
	if !strings.HasPrefix(got, want) {
		s.t.Errorf("%q: got %s, want %s", message, got, want)
	}
}

func testSocket(t *testing.T, b client) {
	b.with("Authorization", "").expect("401 not_authorised", "GET /v1/socket", "")
	token := b.c.createToken(t, admin.APITokenRequest{Name: "socket", Prefix: "socket:"})
	read := newMessage("GET /v1/sessions/socket:1/keys/k", "")
	var sockets []socket
	for node := range b.c.nodes {
		s := b.at(node).dialSocket(token)
		sockets = append(sockets, s)
		s.expect("200", newMessage("PUT /v1/sessions/socket:1/keys/k?open\nIdempotency-Key:first", "1"))
		s.expect("200 1", read)
		s.expect("200 1", read)
		s.expect("403", newMessage("GET /v1/sessions/other/keys", ""))
		s.expect("403", newMessage("POST /v1/logins/shop/load", `{"cookie":"first"}`))
		s.expect("421", newMessage("POST /v1/sessions/socket:1/calls/add", ""))
	}

	// A proxy has replaced the end of a message.
	damaged := newMessage("PUT /v1/sessions/socket:1/keys/k", "2")
	damaged[len(damaged)-1]++
	b.dialSocket(token).expect("closed", damaged)
	b.expect("200 1", "GET socket:1/keys/k", "")

	_, err := b.c.admin.RevokeAPIToken(rig.Context(t), "socket")
	rig.Must(t, err)
	b.c.createToken(t, admin.APITokenRequest{Name: "socket"})
	for _, s := range sockets {
		s.expect("421", read)
		if _, _, err := s.ws.Read(rig.Context(t)); websocket.CloseStatus(err) != websocket.StatusGoingAway {
			t.Errorf("the socket of a revoked token ends with %v", err)
		}
	}
}
