package httpapi_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/test/rig"
)

// A call or query gets the response that it would get over HTTP, where its repeat gets the same.
func testSocketCalls(t *testing.T, b client) {
	token := b.c.createToken(t, admin.APITokenRequest{Name: "calls", Prefix: "calls:"})
	for node := range b.c.nodes {
		web := b.at(node).as(token)
		socket := web.dialSocket(token)
		for i, path := range []string{"calls/add?open", "calls/bytes", "calls/refuse", "calls/fail", "queries/ping"} {
			target, key := "/v1/sessions/calls:1/"+path, fmt.Sprint(node, "-", i)
			r := socket.saveAll([]record.Record{{Head: []byte("POST " + target + "\nIdempotency-Key:" + key)}})[0]
			repeat := web.with("Idempotency-Key", key).expect(fmt.Sprint(r.Number), "POST "+target, "")
			isBytes := repeat.header.Get("Content-Type") == "application/octet-stream"
			if repeat.body != string(r.Body) || isBytes != strings.Contains(string(r.Head), "octet-stream") {
				t.Errorf("at node %d, %s got %q %s, and over HTTP %v %s", node, path, r.Head, r.Body, repeat.header, repeat.body)
			}
		}
		again := record.Record{Head: fmt.Appendf(nil, "POST /v1/sessions/calls:1/calls/add?open\nIdempotency-Key:%d-0", node)}
		if r := socket.saveAll([]record.Record{again})[0]; !strings.Contains(string(r.Head), "Idempotent-Replayed:true") {
			t.Errorf("at node %d, a repeated call has the head %q", node, r.Head)
		}
		want := "Baton-Last-Push:" + web.expect("200", "POST /v1/sessions/calls:1/queries/ping", "").header.Get("Baton-Last-Push")
		r := socket.saveAll([]record.Record{{Head: []byte("POST /v1/sessions/calls:1/queries/ping")}})[0]
		if !strings.Contains(string(r.Head), want) {
			t.Errorf("at node %d, a query has the head %q, want %s", node, r.Head, want)
		}
		socket.expect("403", newMessage("POST /v1/sessions/other/queries/ping", ""))
	}

	// A query that was admitted outlasts the revocation of its token, until it is cancelled.
	socket := b.dialSocket(token)
	send := func(r record.Record) {
		rig.Must(t, socket.ws.Write(rig.Context(t), websocket.MessageBinary, append(r.Append(nil), record.Trailer...)))
	}
	send(record.Record{ID: 1, Number: 60_000, Head: []byte("POST /v1/sessions/calls:1/queries/wait")})
	rig.Eventually(t, "the query runs", func() bool { return b.c.waiting.Load() == 1 })
	_, err := b.c.admin.RevokeAPIToken(rig.Context(t), "calls")
	rig.Must(t, err)
	socket.expect("421", newMessage("POST /v1/sessions/calls:1/queries/ping", ""))
	if b.c.waiting.Load() != 1 {
		t.Error("the revocation has cancelled the query")
	}
	send(record.Record{ID: 1})
	rig.ShortTimeout.Eventually(t, "the query is cancelled", func() bool { return b.c.waiting.Load() == 0 })
}
