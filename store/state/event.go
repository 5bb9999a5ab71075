package state

import "github.com/baton-cluster/baton/internal/wire"

// EventKind is the subject of an Event. The values are not persisted.
type EventKind uint8

const (
	// EventSession means that a session was opened, closed, expired or put to sleep, that its owner or epoch changed,
	// or that its migration began or ended. Attachments and writes cause no event.
	EventSession EventKind = iota + 1
	// EventWorker means that a worker registered, was fenced, changed its state or its apps, or began or ceased to lag.
	EventWorker
	// EventMigration means that a migration began, pivoted or ended.
	EventMigration
	// EventRestored means that a snapshot has replaced the tables, so everything may have changed.
	EventRestored
	// EventCluster means that the cluster was initialized, and got its id.
	EventCluster
	// EventJob means that a drain or a rebalance began, changed or ended, or that its counters changed.
	EventJob
	// EventVoters means that the set of voters changed.
	EventVoters
	// EventKeys means that a generation of the cluster's encryption keys was added or dropped.
	EventKeys
	// EventAccess means that clients may have lost their access, and must be checked again. Either a revocation was
	// added for Event.Session, Event.Identity or both, or a handler of Event.Session has expelled a user.
	EventAccess
	// EventMessage means that a message was added to the inbox of Event.Session.
	EventMessage
	// EventDeadLetter means that Event.Message could neither be delivered nor return, and is in DeadLetters. The worker in
	// Event.Worker should report it.
	EventDeadLetter
	// EventMessageDropped is like EventDeadLetter, but there was no space to keep the message.
	EventMessageDropped
	// EventTimeJumped means that log time has jumped ahead after an outage. Timeouts that a node has computed from log
	// time would now fire too late, and must be computed again.
	EventTimeJumped
	// EventAPITokens means that an API token was created or revoked, or has expired.
	EventAPITokens
	// EventCells means that the published state of a cell has changed: this cell's own, or its copy of another cell's.
	EventCells
	// EventForeignWorker means that a worker of another cell changed or was removed.
	EventForeignWorker
	// EventOutgoingMessage means that a message waits to be sent to a session in another cell.
	EventOutgoingMessage
	// EventInherited means that Event.Worker has taken over sessions with attached clients in a failover.
	EventInherited
	// EventErasure means that an erasure of deleted data has begun.
	EventErasure
	// EventAttemptCutOff means that a Write may have ended a running attempt of a task of Event.Session, other than by that
	// attempt's own report.
	EventAttemptCutOff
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

// Emit queues an event, which Machine.Commit returns at the end of the entry. If the event concerns data that other
// cells copy from this cell, such as workers and API tokens, Emit also increments the version of this cell's published
// record.
func (tx *Tx) Emit(e Event) {
	tx.EmitCopied(e)
	switch e.Kind {
	case EventWorker, EventCluster, EventKeys, EventAPITokens:
		tx.PublishRecord(nil)
	}
}

// EmitCopied queues an event as Emit does, but never increments the version of this cell's published record. Use it for
// a setting that was copied from the first cell, which this cell does not publish.
func (tx *Tx) EmitCopied(e Event) { tx.events = append(tx.events, e) }
