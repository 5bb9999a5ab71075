package httpapi

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/baton-cluster/baton/internal/wire/record"
	"github.com/baton-cluster/baton/test/rig"
)

func writeAndReadMessage(t *testing.T, name string, records ...record.Record) []record.Record {
	var message []byte
	for _, r := range records {
		message = r.Append(message)
	}
	message = append(message, record.Trailer...)
	rig.SameBytes(t, name, message)
	read, ok := record.Split(nil, message)
	if diff := cmp.Diff(records, read, cmpopts.EquateEmpty()); !ok || diff != "" {
		t.Fatalf("the message is whole: %v\n%s", ok, diff)
	}
	return read
}

func TestRecordedSocketMessagesAreWrittenAndRead(t *testing.T) {
	rig.SameBytes(t, "socket-subprotocol", []byte(record.Subprotocol))
	requests := writeAndReadMessage(t, "socket-request", record.Record{
		ID: 1, Number: 1000, Body: []byte(`"red"`),
		Head: []byte("PUT /v1/sessions/cart:7/keys/colour\nIdempotency-Key:4f1c\nContent-Type:application/json"),
	})
	q, isCarried := parseRecord(requests[0])
	if !isCarried || q.session != "cart:7" || q.name != "colour" || q.key != "4f1c" || q.contentType != "application/json" {
		t.Errorf("the request is read as %+v", q)
	}
	writeAndReadMessage(t, "socket-response",
		record.Record{ID: 1, Number: 200, Head: []byte("Baton-Leader:n2"), Body: []byte("null")}, useHTTP(2))
}
