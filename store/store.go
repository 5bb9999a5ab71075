package store

import (
	"fmt"
	"reflect"

	"github.com/tidwall/btree"

	"github.com/baton-cluster/baton/internal/keyspace"
	"github.com/baton-cluster/baton/internal/wire"
)

// PositionBits is the number of low bits of a position that hold the command's index
// within its entry. The higher bits hold the log index. wire.EntryCommandsMax follows
// from it.
const PositionBits = 12

// Position returns the position of a command, given the log index of its entry and its
// place (from 0) in the entry.
func Position(index uint64, place int) uint64 { return index<<PositionBits | uint64(place) }

// Store holds the replicated tables. It does no locking; the caller (package fsm) does.
// Reads may run concurrently with each other, but not with Apply or Snapshot.
type Store struct {
	// gen is the copy-on-write generation, incremented by each Snapshot. Invariant: a
	// row with a lower gen may be shared with a snapshot and is never modified. Modify
	// only rows that edit returned; otherwise a write would corrupt a snapshot that is
	// being streamed.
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
	// assignAfterUS is the log time before which a recovered cluster gives no session
	// an owner, or 0; see Recover.
	assignAfterUS uint64
	// epochs is the counter behind epochs and incarnations. Invariant: it only
	// rises, and no epoch or incarnation in the tables is above it (S1).
	epochs   uint64
	index    uint64
	position uint64
	// used is the total of the bytes charged for session rows and closed records.
	used uint64
	// keys is the keyring, sorted by generation. It is immutable: each change makes a
	// new slice.
	keys []generation
	// joinTokens is sorted by id, and immutable like keys.
	joinTokens []joinToken
	// acts holds the audit records of operators' access to sessions, oldest first, and
	// actsSum their hash. It is immutable like keys.
	acts    []act
	actsSum uint64

	// quotas holds the quota per identity, then the quota per address.
	quotas [2]quota

	workers    *btree.BTreeG[*worker]
	sessions   *btree.BTreeG[slot]
	migrations *btree.BTreeG[*migration]
	closed     *btree.BTreeG[*closed]
	jobs       *btree.BTreeG[*job]
	// revocations are not charged to the byte budget: a full cluster must be able to revoke.
	revocations *btree.BTreeG[*revocation]
	// space holds the keys of Redis clients. It keeps its own hash and byte count,
	// which are not part of sum or used.
	space    *keyspace.Table
	activity activity

	indexes

	// sum is the xor of the hashes of all rows of all tables; see hash.go.
	sum uint64
	h   hasher

	// searchKey is reused by ownedRow to avoid an allocation per command. Invariant:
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
		space:       keyspace.New(),
		indexes:     newIndexes(),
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
)

// Event notifies subscribers that part of the state changed and should be read again.
// Fields that do not apply are empty.
type Event struct {
	Kind      EventKind
	Session   string
	Worker    string // the session's owner, or the worker that changed
	Migration uint64
	Identity  string
}

// applier applies one kind of command and fills in res, which starts with code OK and
// its position set.
type applier func(s *Store, c *wire.Command, res *wire.Result)

// appliers maps each kind of command to its function. Kinds are part of the log format:
// append, never renumber. TestAppliersComplete fails on a kind with no entry.
var appliers = map[reflect.Type]applier{
	kind(&wire.Command_InitCluster{}):    bind((*wire.Command).GetInitCluster, (*Store).applyInitCluster),
	kind(&wire.Command_RegisterWorker{}): bind((*wire.Command).GetRegisterWorker, (*Store).applyRegisterWorker),
	kind(&wire.Command_FenceWorker{}):    bind((*wire.Command).GetFenceWorker, (*Store).applyFenceWorker),
	kind(&wire.Command_SetWorkerState{}): bind((*wire.Command).GetSetWorkerState, (*Store).applySetWorkerState),
	kind(&wire.Command_RemoveWorker{}):   bind((*wire.Command).GetRemoveWorker, (*Store).applyRemoveWorker),
	kind(&wire.Command_Open{}):           bind((*wire.Command).GetOpen, (*Store).applyOpen),
	kind(&wire.Command_Attach{}):         bind((*wire.Command).GetAttach, (*Store).applyAttach),
	kind(&wire.Command_Detach{}):         bind((*wire.Command).GetDetach, (*Store).applyDetach),
	kind(&wire.Command_Claim{}):          bind((*wire.Command).GetClaim, (*Store).applyClaim),
	kind(&wire.Command_Write{}):          bind((*wire.Command).GetWrite, (*Store).applyWrite),
	kind(&wire.Command_Cancel{}):         bind((*wire.Command).GetCancel, (*Store).applyCancel),
	kind(&wire.Command_Ack{}):            bind((*wire.Command).GetAck, (*Store).applyAck),
	kind(&wire.Command_Close{}):          bind((*wire.Command).GetClose, (*Store).applyClose),
	kind(&wire.Command_Assign{}):         bind((*wire.Command).GetAssign, (*Store).applyAssign),
	kind(&wire.Command_Expire{}):         bind((*wire.Command).GetExpire, (*Store).applyExpire),
	kind(&wire.Command_Begin{}):          bind((*wire.Command).GetBegin, (*Store).applyBegin),
	kind(&wire.Command_Pivot{}):          bind((*wire.Command).GetPivot, (*Store).applyPivot),
	kind(&wire.Command_Abort{}):          bind((*wire.Command).GetAbort, (*Store).applyAbort),
	kind(&wire.Command_End{}):            bind((*wire.Command).GetEnd, (*Store).applyEnd),
	kind(&wire.Command_ReadMarker{}):     bind((*wire.Command).GetReadMarker, (*Store).applyReadMarker),
	kind(&wire.Command_Locate{}):         bind((*wire.Command).GetLocate, (*Store).applyLocate),
	kind(&wire.Command_Tick{}):           bind((*wire.Command).GetTick, (*Store).applyTick),
	kind(&wire.Command_StartJob{}):       bind((*wire.Command).GetStartJob, (*Store).applyStartJob),
	kind(&wire.Command_UpdateJob{}):      bind((*wire.Command).GetUpdateJob, (*Store).applyUpdateJob),
	kind(&wire.Command_EndJob{}):         bind((*wire.Command).GetEndJob, (*Store).applyEndJob),
	kind(&wire.Command_SetLease{}):       bind((*wire.Command).GetSetLease, (*Store).applySetLease),
	kind(&wire.Command_RotateKeys{}):     bind((*wire.Command).GetRotateKeys, (*Store).applyRotateKeys),

	kind(&wire.Command_MakeJoinToken{}):   bind((*wire.Command).GetMakeJoinToken, (*Store).applyMakeJoinToken),
	kind(&wire.Command_UseJoinToken{}):    bind((*wire.Command).GetUseJoinToken, (*Store).applyUseJoinToken),
	kind(&wire.Command_RevokeJoinToken{}): bind((*wire.Command).GetRevokeJoinToken, (*Store).applyRevokeJoinToken),

	kind(&wire.Command_KeyWrite{}):  bind((*wire.Command).GetKeyWrite, (*Store).applyKeyWrite),
	kind(&wire.Command_SetLimits{}): bind((*wire.Command).GetSetLimits, (*Store).applySetLimits),
	kind(&wire.Command_NoteAct{}):   bind((*wire.Command).GetNoteAct, (*Store).applyNoteAct),
	kind(&wire.Command_NoteRun{}):   bind((*wire.Command).GetNoteRun, (*Store).applyNoteRun),

	kind(&wire.Command_Revoke{}):         bind((*wire.Command).GetRevoke, (*Store).applyRevoke),
	kind(&wire.Command_LiftRevocation{}): bind((*wire.Command).GetLiftRevocation, (*Store).applyLiftRevocation),
	kind(&wire.Command_ReplaceSecret{}):  bind((*wire.Command).GetReplaceSecret, (*Store).applyReplaceSecret),

	kind(&wire.Command_RaiseLevel{}): bind((*wire.Command).GetRaiseLevel, (*Store).applyRaiseLevel),
}

func kind(k any) reflect.Type { return reflect.TypeOf(k) }

func bind[M any](get func(*wire.Command) M, apply func(*Store, M, *wire.Result)) applier {
	return func(s *Store, c *wire.Command, res *wire.Result) { apply(s, get(c), res) }
}

// Known reports whether this build can apply c. For RaiseLevel, the build must also
// support the new level.
func Known(c *wire.Command) bool {
	_, ok := appliers[reflect.TypeOf(c.GetKind())]
	return ok && c.GetRaiseLevel().GetLevel() <= wire.FeatureLevel
}

// Apply applies the entry at log index, and returns one result per command, in order,
// and the events. A refused command has a result like any other and changes nothing.
// Results share byte slices with the tables and must not be modified.
//
// It panics if index is not above the last index, if the entry holds more than
// wire.EntryCommandsMax commands, or if a command is not Known. The caller must check
// these and stop the node first (S5).
func (s *Store) Apply(index uint64, e *wire.Entry) ([]*wire.Result, []Event) {
	commands := e.GetCommands()
	if index <= s.index || len(commands) > wire.EntryCommandsMax {
		panic(fmt.Sprintf("store: entry %d of %d commands after entry %d", index, len(commands), s.index))
	}
	s.index = index
	s.position = Position(index, 0)
	s.timeUS = max(s.timeUS, e.GetTimeUs())
	s.wallUS = e.GetWallUs()
	s.events = nil
	s.sweepClosed()
	s.sweepKeys()
	s.sweepJoinTokens()
	s.sweepRevocations()
	s.space.Sweep(s.timeUS)

	results := make([]*wire.Result, len(commands))
	for place, c := range commands {
		s.position = Position(index, place)
		res := &wire.Result{Position: s.position}
		s.applyCommand(c, res)
		results[place] = res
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
	if c.GetGroup() != 0 {
		res.Code = wire.Code_WRONG_GROUP
		return
	}
	if len(s.clusterID) == 0 && needsCluster(c) {
		res.Code = wire.Code_NOT_INITIALISED
		return
	}
	if c.GetWrite() != nil {
		s.activity.record(actor{sessions: true}, s.timeUS)
	}
	apply(s, c, res)
}

// needsCluster reports whether c requires a prior InitCluster.
func needsCluster(c *wire.Command) bool {
	switch c.GetKind().(type) {
	case *wire.Command_InitCluster, *wire.Command_Tick:
		return false
	}
	return true
}

func (s *Store) emit(e Event) { s.events = append(s.events, e) }

// nextEpoch returns the next value of the counter that epochs and incarnations share
// (S1).
func (s *Store) nextEpoch() uint64 {
	s.epochs++
	return s.epochs
}

func (s *Store) applyInitCluster(c *wire.InitCluster, res *wire.Result) {
	switch {
	case len(s.clusterID) != 0:
		res.Code = wire.Code_ALREADY_INITIALISED
		return
	case len(c.GetClusterId()) == 0 || len(c.GetClusterId()) > labelBytesMax:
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
	s.emit(Event{Kind: EventCluster})
}

// applyTick does nothing: Apply has already advanced log time from the entry.
func (s *Store) applyTick(*wire.Tick, *wire.Result) {}
