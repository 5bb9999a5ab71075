package httpapi_test

import (
	"bytes"
	"encoding/base64"
	"fmt"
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
