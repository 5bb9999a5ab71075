// Package handoff searches all orders of events in the handoff of one slot between two real stores. It checks the
// invariants of cells/DESIGN.md, and that the handoff can finish from each state.
//
// Each cell's log is one atomic state machine, as Raft makes it. A fence implies that the lease has ended, which
// package lease checks.
package handoff

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/explore/search"
)

// scope bounds a search. Each scope begins with one session in the first cell.
type scope struct {
	name     string
	handoffs uint8 // 2 moves the slot there and back
	delays   uint8 // commands that stay in the network for ever; at most 2
	restarts uint8 // of workers
	ticks    uint8

	client  bool // attaches, so that the session needs a live move
	request bool // of the client, repeated at any time
	call    bool // of a foreign node that may be fenced, repeated at any time
	reopens bool // the session may be closed, and opened again by its single-use token or by another Open
	alarm   bool
	ttl     bool

	messages         uint8
	sender, receiver string
	misses           uint8 // batches for a cell that does not have the receiver
}

var scopes = []scope{
	{name: "there and back", handoffs: 2, reopens: true, delays: 1},
	{name: "a token", handoffs: 1, reopens: true, ticks: 1},
	{name: "a request and a restart", handoffs: 1, client: true, request: true, restarts: 1},
	{name: "a foreign call", handoffs: 1, client: true, call: true},
	{name: "messages to the session", handoffs: 1, messages: 2, sender: staying, receiver: moving, misses: 1},
	{name: "messages from the session", handoffs: 1, messages: 2, sender: moving, receiver: staying, misses: 1},
	{name: "an alarm", handoffs: 1, alarm: true, ticks: 2},
	{name: "a TTL", handoffs: 1, ttl: true, ticks: 2},
}

// wide are searched only by make explore.
var wide = []scope{
	{name: "two delayed commands", handoffs: 2, reopens: true, delays: 2},
	{name: "a token and a delayed command", handoffs: 1, reopens: true, ticks: 1, delays: 1},
	{name: "a token, there and back", handoffs: 2, reopens: true, ticks: 1},
	{name: "a request, there and back", handoffs: 2, client: true, request: true, delays: 1},
	{name: "a request and two restarts", handoffs: 1, client: true, request: true, restarts: 2, delays: 1},
	{name: "a foreign call and a delayed command", handoffs: 1, client: true, call: true, delays: 1},
	{name: "messages to the session, there and back", handoffs: 2, messages: 2, sender: staying, receiver: moving, misses: 1},
	{name: "messages from the session, there and back", handoffs: 2, messages: 2, sender: moving, receiver: staying, misses: 1},
	{name: "messages and a delayed command", handoffs: 1, messages: 2, sender: staying, receiver: moving, misses: 1, delays: 1},
	{name: "an alarm, there and back", handoffs: 2, alarm: true, ticks: 2},
	{name: "a TTL, there and back", handoffs: 2, ttl: true, ticks: 3, delays: 1},
	{name: "all of a session, there and back", handoffs: 2, client: true, request: true, call: true, restarts: 1},
}

// TestHandoff searches the small scopes. With BATON_EXPLORE=1 it also searches the wide scopes.
func TestHandoff(t *testing.T) {
	list := scopes
	if os.Getenv("BATON_EXPLORE") == "1" {
		list = append(scopes[:len(scopes):len(scopes)], wide...)
	}
	for _, sc := range list {
		t.Run(strings.ReplaceAll(sc.name, ",", ""), func(t *testing.T) {
			began, w := time.Now(), newWorld(sc)
			rep := search.Run[state](w, search.Limits{})
			t.Logf(
				"%-42s %8d states %9d steps %3d deep, %6d states of stores, %4.1f s",
				sc.name,
				rep.States,
				rep.Edges,
				rep.Depth,
				len(w.cells),
				time.Since(began).Seconds(),
			)
			if err := rep.Err(); err != nil {
				t.Fatal(err)
			}
		})
	}
}
