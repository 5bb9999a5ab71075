package store

import (
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
	"github.com/baton-cluster/baton/store/state"
)

// The types with which the other parts of a node read the state. Package state documents them.
type (
	Reader     = state.Reader
	Cells      = state.Cells
	Summary    = state.Summary
	Counts     = state.Counts
	Page       = state.Page
	Snapshot   = state.Snapshot
	BackupPart = state.BackupPart
	Event      = state.Event
	EventKind  = state.EventKind
	KeyEvent   = keyspace.Event
)

// The kinds of events.
const (
	EventSession         = state.EventSession
	EventWorker          = state.EventWorker
	EventMigration       = state.EventMigration
	EventRestored        = state.EventRestored
	EventCluster         = state.EventCluster
	EventJob             = state.EventJob
	EventVoters          = state.EventVoters
	EventKeys            = state.EventKeys
	EventAccess          = state.EventAccess
	EventMessage         = state.EventMessage
	EventMessageDropped  = state.EventMessageDropped
	EventTimeJumped      = state.EventTimeJumped
	EventAPITokens       = state.EventAPITokens
	EventCells           = state.EventCells
	EventForeignWorker   = state.EventForeignWorker
	EventOutgoingMessage = state.EventOutgoingMessage
	EventInherited       = state.EventInherited

	// KeysMissed is the kind of KeyEvent that replaces the events skipped by restoring a snapshot.
	KeysMissed = keyspace.Missed
)

// CheckGrant is state.CheckAccess for a grant. mayBeNewer is as in state.Access.
func CheckGrant(st state.AccessState, session string, g *wire.Grant, mayBeNewer bool) wire.Code {
	return state.CheckAccess(st, session, state.Access{
		Identity:      g.GetIdentity(),
		IssuedUS:      g.GetIssuedUs(),
		FirstEpoch:    g.GetFirstEpoch(),
		SecretVersion: g.GetSecretVersion(),
		MayBeNewer:    mayBeNewer,
		Login:         g.GetLogin(),
	})
}

// PositionBits is state.PositionBits.
const PositionBits = state.PositionBits

// ReasonWoken is state.ReasonWoken.
const ReasonWoken = state.ReasonWoken

// IsWokenAfter is state.IsWokenAfter.
func IsWokenAfter(history []*wire.OwnerChange, epoch uint64) bool {
	return state.IsWokenAfter(history, epoch)
}

// AppsOfActive is state.AppsOfActive.
func AppsOfActive(workers []*wire.WorkerRow) []string { return state.AppsOfActive(workers) }
