package httpapi_test

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"testing"
)

// lastPush returns the position after a session's last push.
func (cl client) lastPush(session string) string {
	cl.t.Helper()
	return cl.expect("200", "GET "+session+"/queries/echo", "").header.Get("Baton-Last-Push")
}

// P3, P5: nothing that was meant for a session reaches the next session of its id.
func testLives(t *testing.T, b client) {
	key := func(cl client, key string) client { return cl.with("Idempotency-Key", key) }

	// A close that has found no session, or has closed one.
	key(b, "early").expect("404 unknown_session", "DELETE life", "")
	key(b, "open").expect("201", "PUT life", "")
	key(b, "open").expect(`200 {"id":"life"}`, "PUT life", "") // with another random secret
	b.expect("200 1", "POST life/calls/add", "")
	position := b.lastPush("life")
	key(b, "close").expect("204", "DELETE life", "")
	key(b, "open").at(1).expect("404 session_closed", "PUT life", "")
	b.expect("200 1", "POST life/calls/add?open", "")
	key(b, "early").at(1).expect("404 unknown_session", "DELETE life", "")
	if key(b, "close").at(2).expect("204", "DELETE life", "").header.Get("Idempotent-Replayed") == "" {
		t.Error("the repeat of a close is not marked")
	}
	b.expect("200 2", "POST life/calls/add", "")
	b.with("Last-Event-ID", position).listen("life/pushes").expect(`0 gap {"missed":0}`, `1 {"topic":"count","value":1}`)

	// A ticket fits the next session if that has the same secret.
	open := func(secret byte) client {
		options := fmt.Sprintf(`{"secret":%q}`, base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{secret}, 32)))
		page := b.as(b.expect("201", "PUT room", options).field("ticket"))
		// A node that still has the former session takes the ticket for that one's, and the owner refuses it. An unknown
		// token makes the node catch up.
		b.as("unknown").expect("401 token_unknown", "GET room/keys/k", "")
		return page
	}
	page := open(1)
	key(page, "add").expect("200 1", "POST room/calls/add", "")
	key(page, "close").expect("204", "DELETE room", "")
	open(1)
	key(page, "add").expect("404 session_closed", "POST room/calls/add", "")
	key(page, "close").expect("204", "DELETE room", "")
	page.expect("200 1", "POST room/calls/add", "")
	page.expect("204", "DELETE room", "")
	key(open(2), "add").expect("200 1", "POST room/calls/add", "")
}

// R5: a copy of a request that has had its final answer has no effect, also if the reason for that answer is gone.
func testLateCopies(t *testing.T, b client) {
	const open, create, destroy, add = "PUT %s", "POST %s/calls/add?open", "DELETE %s", "POST %s/calls/add"
	ada := b.user("ada")
	for i, row := range []struct {
		name                     string
		caller                   client
		before, request, between string // only request has a key
		answer, again, counter   string
	}{
		{"a write that has found no session", b, "", add, create, "404 unknown_session", "404 unknown_session", "200 1"},
		{"a write whose session has ended since", b, open, add, destroy, "200 1", "200 1", "404 session_closed"},
		{"a write that has opened its session", b, "", create, destroy, "200 1", "200 1", "404 session_closed"},
		{"a write that could have opened it", b, open, create, destroy, "200 1", "200 1", "404 session_closed"},
		{"a user's write that could have opened it", ada, create, create, destroy, "200 2", "404 session_closed", "404 session_closed"},
		{"an open that has found a session", b, open, open, destroy, "200", "200", "404 session_closed"},
		{"a close that has found none", b, "", destroy, create, "404 unknown_session", "404 unknown_session", "200 1"},
		{"a close that has found one", b, open, destroy, create, "204", "204", "200 1"},
		{"an unknown method", b, open, "POST %s/calls/new?open", destroy, "404 unknown_method", "404 unknown_method", "404 session_closed"},
	} {
		t.Log(row.name)
		id := fmt.Sprint("late", i)
		if slices.Contains(row.caller.headers, "ada") { // only a type admits logins
			id = "doc:" + id
		}
		do := func(caller client, request string) {
			if status := map[string]string{open: "201", create: "200", destroy: "204"}[request]; status != "" {
				caller.expect(status, fmt.Sprintf(request, id), "")
			}
		}
		keyed := row.caller.with("Idempotency-Key", "k")
		do(row.caller, row.before)
		keyed.expect(row.answer, fmt.Sprintf(row.request, id), "")
		do(b, row.between)
		b.as("unknown").at(1).expect("401 token_unknown", "GET "+id+"/keys/n", "") // the node catches up
		keyed.at(1).expect(row.again, fmt.Sprintf(row.request, id), "")
		b.expect(row.counter, "GET "+id+"/keys/n", "")
	}
}
