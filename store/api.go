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
	EventErasure         = state.EventErasure
	EventAccess          = state.EventAccess
	EventMessage         = state.EventMessage
	EventMessageDropped  = state.EventMessageDropped
	EventTimeJumped      = state.EventTimeJumped
	EventAPITokens       = state.EventAPITokens
	EventCells           = state.EventCells
	EventForeignWorker   = state.EventForeignWorker
	EventOutgoingMessage = state.EventOutgoingMessage
	EventInherited       = state.EventInherited
	EventAttemptCutOff   = state.EventAttemptCutOff

	// KeysMissed is the kind of KeyEvent which reports that events about Redis keys may be missing, because the node
	// has restored a snapshot instead of applying the entries.
	KeysMissed = keyspace.Missed
)

// CheckGrant returns OK if the access to a session that a client was granted, g, is still valid. Otherwise it returns
// the code of state.CheckAccess, such as REVOKED or BAD_SECRET. Set mayBeNewer if g may have been granted on a later
// state than st, so that a secret which st does not know yet is not refused.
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

// PositionBits is the number of low bits of a position that hold a command's index within its log entry. A position
// names a command's place in the log, and its higher bits are the entry's log index.
const PositionBits = state.PositionBits

// ReasonWoken is the reason that a session's history of owners records when a sleeping session gets an owner again.
const ReasonWoken = state.ReasonWoken

// IsWokenAfter reports whether a session's history of owners shows that the given epoch ended because the session went
// to sleep, and that the session was woken afterwards.
func IsWokenAfter(history []*wire.OwnerChange, epoch uint64) bool {
	return state.IsWokenAfter(history, epoch)
}

// AppsOfActive returns the sorted prefixes of the session ids for which at least one of the active workers has an app.
func AppsOfActive(workers []*wire.WorkerRow) []string { return state.AppsOfActive(workers) }
