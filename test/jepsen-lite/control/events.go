package control

import (
	"encoding/json"
	"io"
	"net"
)

// Event is a report of a node in a run with cells.
type Event struct {
	Node string
	// Kind is Unfrozen, or the name in log.proto of a command that the node has committed for the cells.
	Kind    string
	Session string // may be empty
}

// Unfrozen is the Kind of an Event for a session that the node has ceased to own without its Freeze hook.
const Unfrozen = "unfrozen"

// Send reports the event at a socket, and returns when the receiver has handled it.
func (e Event) Send(socket string) {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return // the load has ended
	}
	defer conn.Close()
	if json.NewEncoder(conn).Encode(e) == nil {
		_, _ = io.Copy(io.Discard, conn)
	}
}

// ReceiveEvent reads one event from conn. Its sender waits until handle has returned.
func ReceiveEvent(conn net.Conn, handle func(Event)) {
	defer conn.Close()
	var e Event
	if json.NewDecoder(conn).Decode(&e) == nil {
		handle(e)
	}
}
