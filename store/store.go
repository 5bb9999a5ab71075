package store

import (
	"fmt"
	"reflect"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/keyspace"
)

// PositionBits is the number of low bits of a position that hold the command's index
// within its entry. The higher bits hold the log index. wire.EntryCommandsMax follows
// from it.
const PositionBits = 12

// CommandPosition returns the position of a command, given the log index of its entry and its
// place (from 0) in the entry.
func CommandPosition(index uint64, place int) uint64 { return index<<PositionBits | uint64(place) }

// Store holds the replicated tables. It does no locking; the caller (package fsm) does.
// Reads may run concurrently with each other, but not with Apply or Snapshot.
type Store struct {
	// gen is the copy-on-write generation, incremented by each Snapshot. Invariant: a row with
	// a lower gen may be shared with a snapshot and is never modified. Modify only rows that
	// beginRowEdit returned; otherwise a write would corrupt a snapshot that is being
	// streamed.
	gen uint64

	clusterID    []byte
	byteBudget   uint64
	featureLevel uint32
	// leaseUS is the length of new leases.
	leaseUS uint64
	// voterConfig is the log index of the last change of voters, and voters are their
	// sorted ids.
	voterConfig uint64
	voters      []string
	timeUS      uint64
	// wallClock holds the jumps of log time. It is immutable, and nil before the first SyncTime.
	wallClock *wire.WallClock
	// assignAfterUS is the log time before which a recovered cluster gives no session
	// an owner, or 0; see RecoverAsNewCluster.
	assignAfterUS uint64
	// epochs is the counter behind epochs, incarnations and the ids of messages. Invariant: it only
	// rises, and no epoch or incarnation in the tables is above it (S1).
	epochs   uint64
	index    uint64
	position uint64
	// used is the total of the bytes charged for session rows, closed records, messages and
	// idempotency records.
	used uint64
	// keys is the keyring, sorted by generation. It is immutable: each change makes a
	// new slice.
	keys []generation
	// joinTokens is sorted by id. The slice is immutable: each change makes a new slice.
	joinTokens []joinToken
	apiTokens  apiTokens
	// acts holds the audit records of operators' access to sessions, oldest first, and actsSum
	// their hash. The slice is immutable: each change makes a new slice.
	acts    []act
	actsSum uint64

	// quotas holds the quota per identity, then the quota per address.
	quotas [2]quota

	workers    *btree.BTreeG[*worker]
	sessions   *btree.BTreeG[slot]
	migrations *btree.BTreeG[*migration]
	closed     *btree.BTreeG[*closed]
	jobs       *btree.BTreeG[*job]
	// refusedOpens counts the records in closed that are refusals.
	refusedOpens int
	// revocations are not charged to the byte budget: a full cluster must be able to revoke.
	revocations         *btree.BTreeG[*revocation]
	identityRevocations identityRevocations
	messages            messages
	records             recordTable
	pushes              pushHistory
	cells               cellState
	// space holds the keys of Redis clients. It keeps its own hash and byte count,
	// which are not part of sum or used.
	space    *keyspace.Table
	activity activity

	indexes

	// sum is the xor of the hashes of all rows of all tables; see hash.go.
	sum uint64
	h   hasher

	// searchKey is reused by findRowForOwner to avoid an allocation per command. Invariant:
	// only Apply uses it, because reads run concurrently.
	searchKey row
	// scratch is the buffer for packing rows. Only Apply uses it.
	scratch []byte
	names   names

	// wallUS and events belong to the entry that is being applied.
	wallUS int64
	events []Event
}

// New returns an empty store, with no cluster id and log time 0.
func New() *Store {
	opts := btree.Options{NoLocks: true}
	return &Store{
		gen:         1,
		workers:     btree.NewBTreeGOptions(lessWorker, opts),
		sessions:    btree.NewBTreeGOptions(lessSlot, opts),
		migrations:  btree.NewBTreeGOptions(lessMigration, opts),
		closed:      btree.NewBTreeGOptions(lessClosed, opts),
		jobs:        btree.NewBTreeGOptions(lessJob, opts),
		revocations: btree.NewBTreeGOptions(lessRevocation, opts),
		messages:    newMessages(),
		records:     newRecordTable(),
		pushes:      newPushHistory(),
		cells: cellState{
			roster: roster{records: map[uint32]*wire.CellRecord{}, workers: map[string]foreignWorker{}},
			links:  map[uint32]*wire.CellLink{}, outgoing: newOutgoingMessages(),
		},
		space:   keyspace.New(),
		indexes: newIndexes(),

		identityRevocations: newIdentityRevocations(),
	}
}

// EventKind is the subject of an Event. The values are not persisted.
type EventKind uint8

const (
	// EventSession: a session was opened, closed or expired, its owner or epoch
	// changed, or its migration began or ended. Attachments and writes cause no event.
	EventSession EventKind = iota + 1
	// EventWorker: a worker registered, was fenced, or changed state.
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
	// EventAccess: access to Session, or of Identity, or both, was revoked.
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

// applier applies one kind of command and fills in res, which starts with code OK and
// its position set.
type applier func(s *Store, c *wire.Command, res *wire.Result)

// appliers maps each kind of command to its function. Kinds are part of the log format:
// append, never renumber. TestAppliersComplete fails on a kind with no entry.
var appliers = map[reflect.Type]applier{
	commandType(&wire.Command_InitCluster{}):    newApplier((*wire.Command).GetInitCluster, (*Store).applyInitCluster),
	commandType(&wire.Command_RegisterWorker{}): newApplier((*wire.Command).GetRegisterWorker, (*Store).applyRegisterWorker),
	commandType(&wire.Command_FenceWorker{}):    newApplier((*wire.Command).GetFenceWorker, (*Store).applyFenceWorker),
	commandType(&wire.Command_SetWorkerState{}): newApplier((*wire.Command).GetSetWorkerState, (*Store).applySetWorkerState),
	commandType(&wire.Command_RemoveWorker{}):   newApplier((*wire.Command).GetRemoveWorker, (*Store).applyRemoveWorker),
	commandType(&wire.Command_Open{}):           newApplier((*wire.Command).GetOpen, (*Store).applyOpen),
	commandType(&wire.Command_Attach{}):         newApplier((*wire.Command).GetAttach, (*Store).applyAttach),
	commandType(&wire.Command_Detach{}):         newApplier((*wire.Command).GetDetach, (*Store).applyDetach),
	commandType(&wire.Command_Claim{}):          newApplier((*wire.Command).GetClaim, (*Store).applyClaim),
	commandType(&wire.Command_Write{}):          newApplier((*wire.Command).GetWrite, (*Store).applyWrite),
	commandType(&wire.Command_Cancel{}):         newApplier((*wire.Command).GetCancel, (*Store).applyCancel),
	commandType(&wire.Command_Ack{}):            newApplier((*wire.Command).GetAck, (*Store).applyAck),
	commandType(&wire.Command_Close{}):          newApplier((*wire.Command).GetClose, (*Store).applyClose),
	commandType(&wire.Command_BindClose{}):      newApplier((*wire.Command).GetBindClose, (*Store).applyBindClose),
	commandType(&wire.Command_Assign{}):         newApplier((*wire.Command).GetAssign, (*Store).applyAssign),
	commandType(&wire.Command_Expire{}):         newApplier((*wire.Command).GetExpire, (*Store).applyExpire),
	commandType(&wire.Command_Begin{}):          newApplier((*wire.Command).GetBegin, (*Store).applyBeginMigration),
	commandType(&wire.Command_Pivot{}):          newApplier((*wire.Command).GetPivot, (*Store).applyPivot),
	commandType(&wire.Command_Abort{}):          newApplier((*wire.Command).GetAbort, (*Store).applyAbortMigration),
	commandType(&wire.Command_End{}):            newApplier((*wire.Command).GetEnd, (*Store).applyEndMigration),
	commandType(&wire.Command_ReadMarker{}):     newApplier((*wire.Command).GetReadMarker, (*Store).applyReadMarker),
	commandType(&wire.Command_Locate{}):         newApplier((*wire.Command).GetLocate, (*Store).applyLocate),
	commandType(&wire.Command_Tick{}):           newApplier((*wire.Command).GetTick, (*Store).applyTick),
	commandType(&wire.Command_StartJob{}):       newApplier((*wire.Command).GetStartJob, (*Store).applyStartJob),
	commandType(&wire.Command_UpdateJob{}):      newApplier((*wire.Command).GetUpdateJob, (*Store).applyUpdateJob),
	commandType(&wire.Command_EndJob{}):         newApplier((*wire.Command).GetEndJob, (*Store).applyEndJob),
	commandType(&wire.Command_SetLease{}):       newApplier((*wire.Command).GetSetLease, (*Store).applySetLease),
	commandType(&wire.Command_RotateKeys{}):     newApplier((*wire.Command).GetRotateKeys, (*Store).applyRotateKeys),

	commandType(&wire.Command_MakeJoinToken{}):   newApplier((*wire.Command).GetMakeJoinToken, (*Store).applyMakeJoinToken),
	commandType(&wire.Command_UseJoinToken{}):    newApplier((*wire.Command).GetUseJoinToken, (*Store).applyUseJoinToken),
	commandType(&wire.Command_RevokeJoinToken{}): newApplier((*wire.Command).GetRevokeJoinToken, (*Store).applyRevokeJoinToken),

	commandType(&wire.Command_CreateApiToken{}): newApplier((*wire.Command).GetCreateApiToken, (*Store).applyCreateAPIToken),
	commandType(&wire.Command_RevokeApiToken{}): newApplier((*wire.Command).GetRevokeApiToken, (*Store).applyRevokeAPIToken),

	commandType(&wire.Command_KeyWrite{}):  newApplier((*wire.Command).GetKeyWrite, (*Store).applyKeyWrite),
	commandType(&wire.Command_SetLimits{}): newApplier((*wire.Command).GetSetLimits, (*Store).applySetLimits),
	commandType(&wire.Command_NoteAct{}):   newApplier((*wire.Command).GetNoteAct, (*Store).applyNoteAct),
	commandType(&wire.Command_NoteRun{}):   newApplier((*wire.Command).GetNoteRun, (*Store).applyNoteRun),

	commandType(&wire.Command_Revoke{}):         newApplier((*wire.Command).GetRevoke, (*Store).applyRevoke),
	commandType(&wire.Command_LiftRevocation{}): newApplier((*wire.Command).GetLiftRevocation, (*Store).applyLiftRevocation),
	commandType(&wire.Command_ReplaceSecret{}):  newApplier((*wire.Command).GetReplaceSecret, (*Store).applyReplaceSecret),

	commandType(&wire.Command_SyncTime{}): newApplier((*wire.Command).GetSyncTime, (*Store).applySyncTime),
	commandType(&wire.Command_MoveIdle{}): newApplier((*wire.Command).GetMoveIdle, (*Store).applyMoveIdle),

	commandType(&wire.Command_RaiseLevel{}): newApplier((*wire.Command).GetRaiseLevel, (*Store).applyRaiseLevel),

	commandType(&wire.Command_AddCell{}):          newApplier((*wire.Command).GetAddCell, (*Store).applyAddCell),
	commandType(&wire.Command_SetCellState{}):     newApplier((*wire.Command).GetSetCellState, (*Store).applySetCellState),
	commandType(&wire.Command_PauseHandoffs{}):    newApplier((*wire.Command).GetPauseHandoffs, (*Store).applyPauseHandoffs),
	commandType(&wire.Command_RetireCell{}):       newApplier((*wire.Command).GetRetireCell, (*Store).applyRetireCell),
	commandType(&wire.Command_RemoveCell{}):       newApplier((*wire.Command).GetRemoveCell, (*Store).applyRemoveCell),
	commandType(&wire.Command_CopyRoster{}):       newApplier((*wire.Command).GetCopyRoster, (*Store).applyCopyRoster),
	commandType(&wire.Command_ExpectSlots{}):      newApplier((*wire.Command).GetExpectSlots, (*Store).applyExpectSlots),
	commandType(&wire.Command_OfferSlots{}):       newApplier((*wire.Command).GetOfferSlots, (*Store).applyOfferSlots),
	commandType(&wire.Command_ImportSessions{}):   newApplier((*wire.Command).GetImportSessions, (*Store).applyImportSessions),
	commandType(&wire.Command_CedeSlots{}):        newApplier((*wire.Command).GetCedeSlots, (*Store).applyCedeSlots),
	commandType(&wire.Command_OwnSlots{}):         newApplier((*wire.Command).GetOwnSlots, (*Store).applyOwnSlots),
	commandType(&wire.Command_ForgetSlots{}):      newApplier((*wire.Command).GetForgetSlots, (*Store).applyForgetSlots),
	commandType(&wire.Command_DispatchMessages{}): newApplier((*wire.Command).GetDispatchMessages, (*Store).applyDispatchMessages),
	commandType(&wire.Command_DeliverMessages{}):  newApplier((*wire.Command).GetDeliverMessages, (*Store).applyDeliverMessages),
	commandType(&wire.Command_SettleMessages{}):   newApplier((*wire.Command).GetSettleMessages, (*Store).applySettleMessages),
	commandType(&wire.Command_FenceCell{}):        newApplier((*wire.Command).GetFenceCell, (*Store).applyFenceCell),
	commandType(&wire.Command_ReconcileCell{}):    newApplier((*wire.Command).GetReconcileCell, (*Store).applyReconcileCell),
	commandType(&wire.Command_PurgeSessions{}):    newApplier((*wire.Command).GetPurgeSessions, (*Store).applyPurgeSessions),
}

func commandType(k any) reflect.Type { return reflect.TypeOf(k) }

func newApplier[M any](get func(*wire.Command) M, apply func(*Store, M, *wire.Result)) applier {
	return func(s *Store, c *wire.Command, res *wire.Result) { apply(s, get(c), res) }
}

// CanApply reports whether this build can apply c. For RaiseLevel, the build must also
// support the new level.
func CanApply(c *wire.Command) bool {
	_, ok := appliers[reflect.TypeOf(c.GetKind())]
	return ok && c.GetRaiseLevel().GetLevel() <= wire.FeatureLevel
}

// Apply applies the entry at log index, and returns one result per command, in order,
// and the events. A refused command has a result like any other and changes nothing.
// Results share byte slices with the tables and must not be modified.
//
// It panics if index is not above the last index, if the entry holds more than
// wire.EntryCommandsMax commands, or if a command is not CanApply. The caller must check
// these and stop the node first (S5).
func (s *Store) Apply(index uint64, e *wire.Entry) ([]*wire.Result, []Event) {
	commands := e.GetCommands()
	if index <= s.index || len(commands) > wire.EntryCommandsMax {
		panic(fmt.Sprintf("store: entry %d of %d commands after entry %d", index, len(commands), s.index))
	}
	s.index = index
	s.position = CommandPosition(index, 0)
	s.timeUS = max(s.timeUS, saturatingAdd(e.GetTimeUs(), s.JumpedUS()))
	s.wallUS = e.GetWallUs()
	s.events = nil
	revoked := s.identityRevocations.sum
	s.sweepClosed()
	s.sweepKeyring()
	s.sweepJoinTokens()
	s.sweepAPITokens()
	s.sweepRevocations()
	s.sweepRecords()
	s.sweepPushHistory()
	s.space.RemoveExpired(s.timeUS)

	results := make([]*wire.Result, len(commands))
	for place, c := range commands {
		s.position = CommandPosition(index, place)
		res := &wire.Result{Position: s.position}
		s.applyCommand(c, res)
		results[place] = res
	}
	if s.identityRevocations.sum != revoked && s.cells.id() == wire.FirstCell {
		s.publishRecord(nil)
	}
	events := s.events
	s.events = nil
	return results, events
}

func (s *Store) applyCommand(c *wire.Command, res *wire.Result) {
	apply, ok := appliers[reflect.TypeOf(c.GetKind())]
	if !ok {
		panic(fmt.Sprintf("store: unknown command kind %T at position %d", c.GetKind(), s.position))
	}
	if len(s.clusterID) == 0 && needsInitCluster(c) {
		res.Code = wire.Code_NOT_INITIALISED
		return
	}
	if s.cells.id() != wire.FirstCell && changesSettings(c) {
		res.Code, res.Cell = wire.Code_OTHER_CELL, wire.FirstCell
		return
	}
	if s.cells.row != nil && s.Cells().waitsForRecovery(c) {
		res.Code = wire.Code_RETRY
		return
	}
	if c.GetWrite() != nil {
		s.activity.recordWrite(actor{sessions: true}, s.timeUS)
	}
	apply(s, c, res)
	if res.Code == wire.Code_OTHER_CELL && c.Session() != "" {
		res.Cell, _ = s.cells.otherHomeOf(c.Session(), wire.SlotOf(c.Session()))
	}
}

// needsInitCluster reports whether c requires a prior InitCluster.
func needsInitCluster(c *wire.Command) bool {
	switch c.GetKind().(type) {
	case *wire.Command_InitCluster, *wire.Command_Tick:
		return false
	}
	return true
}

// emitEvent reports a change. If it shows in this cell's record, it also raises the record's version.
func (s *Store) emitEvent(e Event) {
	s.events = append(s.events, e)
	switch e.Kind {
	case EventWorker, EventCluster, EventKeys, EventAPITokens:
		s.publishRecord(nil)
	}
}

// allocateEpoch returns the next value of the counter that epochs and incarnations share
// (S1).
func (s *Store) allocateEpoch() uint64 {
	s.epochs++
	return s.epochs
}

func (s *Store) applyInitCluster(c *wire.InitCluster, res *wire.Result) {
	switch {
	case len(s.clusterID) != 0:
		res.Code = wire.Code_ALREADY_INITIALISED
		return
	case len(c.GetClusterId()) == 0 || len(c.GetClusterId()) > labelBytesMax, c.GetCell() != nil && c.GetCell().GetId() == wire.FirstCell:
		res.Code = wire.Code_BAD_REQUEST
		return
	}
	s.clusterID = c.GetClusterId()
	s.byteBudget = c.GetByteBudget()
	if s.byteBudget == 0 {
		s.byteBudget = wire.ByteBudgetDefault
	}
	s.featureLevel = c.GetFeatureLevel()
	s.leaseUS = clampLease(c.GetLeaseUs())
	if c.GetCell() != nil {
		s.beginAsCell(c.GetCell())
	}
	s.emitEvent(Event{Kind: EventCluster})
}

// applyTick does nothing: Apply has already advanced log time from the entry.
func (s *Store) applyTick(*wire.Tick, *wire.Result) {}
