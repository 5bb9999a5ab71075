package keyspace

import "github.com/baton-cluster/baton/internal/wire"

// Event is a notification for subscribers of channels. It is not part of the replicated state.
type Event struct {
	Kind EventKind
	Key  string // for Published, the channel
	Text string // for Published, the message
}

// EventKind is the type of an Event.
type EventKind uint8

// Replacing, renaming or flushing keys emits no event.
const (
	Expired   EventKind = iota + 1 // the TTL of a key has ended
	Deleted                        // a key or its last member was deleted
	Published                      // a client has published a message
	// Missed: a snapshot has replaced the state, so events before it may be missing.
	Missed
)

func (t *Table) emitEvent(e Event) { t.events = append(t.events, e) }

// TakeEvents returns the events since the last call, in the order of the log.
func (t *Table) TakeEvents() []Event {
	events := t.events
	t.events = nil
	return events
}

// runPublish emits a message and changes no key. It runs as a write so that the log orders messages.
func (e *eval) runPublish(op *wire.KeyOp) *wire.KeyReply {
	if !e.write {
		return needsWriteReply()
	}
	e.t.emitEvent(Event{Kind: Published, Key: string(op.GetKey()), Text: string(firstArg(op))})
	return numberReply(0)
}
