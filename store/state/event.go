package state

import "github.com/baton-cluster/baton/internal/wire"

// EventKind is the subject of an Event. The values are not persisted.
type EventKind uint8

const (
	// EventSession: a session was opened, closed, expired or put to sleep, its owner or epoch
	// changed, or its migration began or ended. Attachments and writes cause no event.
	EventSession EventKind = iota + 1
	// EventWorker: a worker registered, was fenced, changed state, or reported other apps.
	EventWorker
	// EventMigration: a migration began, pivoted or ended.
	EventMigration
	// EventRestored: everything may have changed; a snapshot replaced the tables.
	EventRestored
	// EventCluster: the cluster got its identity.
	EventCluster
	// EventJob: a job began, changed or ended, or its counters changed.
	EventJob
	// EventVoters: the voters changed.
	EventVoters
	// EventKeys: a generation was added to or dropped from the keyring.
	EventKeys
	// EventAccess: access to Session, or of Identity, or both, was revoked, or a handler of Session has expelled a user.
	EventAccess
	// EventMessage: a message was added to the inbox of Session.
	EventMessage
	// EventMessageDropped: an undeliverable Message has no sender or hook to return to. Worker should
	// report it.
	EventMessageDropped
	// EventTimeJumped: log time has jumped ahead, so timers that were derived from it are late.
	EventTimeJumped
	// EventAPITokens: an API token was created or revoked, or has expired.
	EventAPITokens
	// EventCells: this cell's record or the roster changed.
	EventCells
	// EventForeignWorker: a worker of another cell changed or was removed.
	EventForeignWorker
	// EventOutgoingMessage: a message waits to leave this cell.
	EventOutgoingMessage
	// EventInherited: Worker has got sessions with attached clients in a failover.
	EventInherited
)

// Event notifies subscribers that part of the state changed and should be read again.
// Fields that do not apply are empty.
type Event struct {
	Kind      EventKind
	Session   string
	Worker    string // the session's owner, or the worker that changed
	Migration uint64
	Identity  string
	Message   *wire.Message
}

// Emit reports a change. If the change shows in this cell's record, it also raises the record's version.
func (tx *Tx) Emit(e Event) {
	tx.EmitCopied(e)
	switch e.Kind {
	case EventWorker, EventCluster, EventKeys, EventAPITokens:
		tx.PublishRecord(nil)
	}
}

// EmitCopied reports the change of a setting that was copied from the first cell, and so is not in this cell's record.
func (tx *Tx) EmitCopied(e Event) { tx.events = append(tx.events, e) }
