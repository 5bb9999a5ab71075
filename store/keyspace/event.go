package keyspace

import "github.com/baton-cluster/baton/internal/wire"

// Event is a notification for the Redis clients that subscribe to channels: a published message, or the expiry or
// deletion of a key. It is not part of the replicated state.
type Event struct {
	Kind EventKind
	Key  string // for Published, the channel
	Text string // for Published, the message
}

// EventKind is the type of an Event.
type EventKind uint8

// The kinds of events. Replacing, renaming or flushing keys emits no event.
const (
	// Expired means that the TTL of a key has ended.
	Expired EventKind = iota + 1
	// Deleted means that a key, or its last member, was deleted.
	Deleted
	// Published means that a client has published a message.
	Published
	// Missed means that a snapshot has replaced the state, so earlier events may be missing.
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
