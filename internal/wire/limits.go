package wire

import (
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/api"
)

// Limits. The limits that the state machine enforces are part of the log format: all
// replicas must agree, so they change only with the feature level.
const (
	// SessionIDBytesMax bounds a session id, which is a label and not a payload.
	SessionIDBytesMax = api.SessionIDBytesMax
	// KeyBytesMax bounds a key of a session's state.
	KeyBytesMax = 1024
	// StateBytesMax bounds the total size of a session's keys and values. A row of this
	// size must fit comfortably in a peer frame and in the owner's memory.
	StateBytesMax = 1 << 20
	// EntryOverheadBytes is charged for each key besides its bytes, so that
	// empty values are not free.
	EntryOverheadBytes = 64
	// SessionBytesFixed is charged at Open. It prepays attachments, history and one
	// migration, so that control commands never fail for lack of space (S9).
	SessionBytesFixed = 2048
	// FrameBytesMax bounds a frame on the user plane.
	FrameBytesMax = 1 << 20
	// CredentialsBytesMax bounds the credentials in a stream's first frame.
	CredentialsBytesMax = 8 << 10
	// IdentityBytesMax bounds the name of a client's identity.
	IdentityBytesMax = 256
	// AddressBytesMax bounds a client's address: IPv4, or the /64 prefix of IPv6.
	AddressBytesMax = 8
	// ValueBytesMax bounds a value. It leaves space in a frame for the other fields.
	ValueBytesMax = api.ValueBytesMax
	// QueryReplyBytesMax bounds the reply of a query. It fits the largest value plus
	// some data added by the handler.
	QueryReplyBytesMax = FrameBytesMax - 1<<10
	// PeerFrameBytesMax bounds a frame on the management plane: a live snapshot
	// (8 MiB), its row and its envelope.
	PeerFrameBytesMax = 16 << 20

	// RepliesMax and ReplyBytesMax bound the cached replies of one client instance. Each
	// client of a shared session has SharedReplyBytesMax instead, which holds the largest
	// reply of a handler.
	RepliesMax          = 64
	ReplyBytesMax       = 256 << 10
	SharedReplyBytesMax = ReplyBytesMax / 2
	// DetachedReplyBytesMax bounds the replies that a session keeps for detached
	// clients. Beyond it, the client with the most reply bytes loses its dedup window.
	DetachedReplyBytesMax = 1 << 20
	// ClientWindowsMax bounds the dedup windows of one session. Beyond it, the
	// detached client that attached longest ago loses its window, and its next
	// request fails with CLIENT_GONE.
	ClientWindowsMax = 64
	// OutboxMax and OutboxBytesMax bound the unreceived pushes.
	OutboxMax      = 256
	OutboxBytesMax = 1 << 20
	// AlarmsMax bounds the timers of a session. Their bytes count towards StateBytesMax.
	AlarmsMax = 256
	// RetryTimersMax bounds the retry timers of a session, which count towards no other limit; see RetryTimer.
	RetryTimersMax = 256
	// MembersMax bounds the recorded members of a session. Besides those that are attached, it leaves space for those
	// that may return after a failover, and those whose leave hook waits.
	MembersMax = 32 * ClientWindowsMax
	// SendsMax and SendBytesMax bound the messages of one Write, and also the messages of one
	// sender that wait for one receiver.
	SendsMax     = 256
	SendBytesMax = 1 << 20
	// InboxMax and InboxBytesMax bound the messages that wait for one receiver.
	InboxMax      = 32 * SendsMax
	InboxBytesMax = 16 * SendBytesMax
	// HistoryMax bounds the remembered ownership changes of a session.
	HistoryMax = 32
	// EndedMigrationsMax bounds the remembered ended migrations.
	EndedMigrationsMax = 4096
	// JobsOpenMax bounds the open drains and rebalances, and EndedJobsMax the ended
	// jobs that are remembered.
	JobsOpenMax  = 64
	EndedJobsMax = 256
	// JobMovesMax, JobPlanBytesMax and JobTargetsMax bound a rebalance's plan, which
	// must fit in one command and one snapshot record. A larger rebalance needs several
	// jobs.
	JobMovesMax     = 1 << 14
	JobPlanBytesMax = 1 << 20
	JobTargetsMax   = 1 << 10
	// PriorityDefault applies to a migration or job without a priority. 1 is the
	// highest priority and PriorityMax the lowest.
	PriorityDefault = 3
	PriorityMax     = 5

	// EntryCommandsMax bounds the commands in an entry, because a position has 12 bits
	// for a command's index in its entry.
	EntryCommandsMax = 1 << 12
	// EntryBytesMax bounds one log entry, and so the time to apply it (S6). A single
	// larger command gets an entry of its own.
	EntryBytesMax = 256 << 10

	// LiveBytesMax bounds the application's live state in a migration.
	LiveBytesMax = 8 << 20

	// KeyGenerationsMax bounds the generations in the keyring, current and replaced.
	// Beyond it the oldest replaced generation is dropped early.
	KeyGenerationsMax = 8
	// RootBytes is the size of a generation's root key. WrappedRootBytes is its
	// encrypted size: nonce, ciphertext and tag.
	RootBytes        = 32
	WrappedRootBytes = 12 + RootBytes + 16

	// SecretBytes and IDBytes are the sizes of secrets and of random ids.
	SecretBytes = 32
	IDBytes     = 16
)

// TTL bounds, and the default.
const (
	TTLMin     = time.Second
	TTLMax     = api.TTLMax
	TTLDefault = time.Hour
	// TTLNever is the TTL of a session that does not expire. In microseconds it is exact in JavaScript.
	TTLNever = api.TTLNever
	// TTLNeverUS is TTLNever in microseconds.
	TTLNeverUS = uint64(TTLNever / time.Microsecond)
)

// IsValidTTL reports whether a session may have a TTL of us microseconds.
func IsValidTTL(us uint64) bool {
	return us == TTLNeverUS || uint64(TTLMin/time.Microsecond) <= us && us <= uint64(TTLMax/time.Microsecond)
}

// AlarmPeriodMin is the shortest period of a recurring alarm.
const AlarmPeriodMin = 10 * time.Millisecond

// AlarmDelayMax bounds how far in the future an alarm is set.
const AlarmDelayMax = 10 * 366 * 24 * time.Hour

// Lease lengths, in microseconds. LeaseUSMax must never be lowered: a restarted server
// with no record of its promises waits that long. Below LeaseUSMin a busy CPU would
// lose leases.
const (
	LeaseUSMin     = 200_000
	LeaseUSMax     = 5_000_000
	LeaseUSDefault = 1_000_000
)

// KeyRetention is how long (in log time) a replaced key generation can still decrypt.
// It equals the maximum age of a session ticket in crypto/tls. Sealed snapshots and
// address tokens expire sooner.
const KeyRetention = 7 * 24 * time.Hour

// KeyKindsAll is the set of all kinds of keys.
const KeyKindsAll = uint32(KeyKind_KEY_KIND_TICKET | KeyKind_KEY_KIND_ADDRESS | KeyKind_KEY_KIND_SEAL)

// Limits of join tokens. JoinTokensMax bounds the recorded tokens, and JoinTokenNodesMax
// the nodes that may use one token. JoinTokenLifeUSMax is a month of log time. JoinTokenMemoryUS is how long a token
// is remembered after its expiry, so that its status can be reported.
const (
	JoinTokensMax      = 256
	JoinTokenNodesMax  = 16
	JoinTokenLifeUSMax = 31 * 24 * 3600 * 1_000_000
	JoinTokenMemoryUS  = 24 * 3600 * 1_000_000
	// HashBytes is the size of a SHA-256.
	HashBytes = 32
)

// OperatorActsMax bounds the audit records of operators' actions on sessions. All must
// fit in one snapshot record.
const OperatorActsMax = 256

// RevocationsMax bounds the revocation records of a cluster.
const RevocationsMax = 1 << 18

// Limits of restores of single sessions.
const (
	// RestoresMax bounds the unfinished restores of a cell.
	RestoresMax = 256
	// RestoreIdleMax is how long a restore waits for its next command, in log time without jumps.
	RestoreIdleMax = time.Minute
	// RestoreRevocationsMax bounds the revocations that come with one session (S6).
	RestoreRevocationsMax = 4096
)

// The default budgets of a cluster. The Redis budget bounds its Redis keys, and the disk budget those and all sessions.
const (
	RedisBudgetDefault = 4 << 30
	DiskBudgetDefault  = 64 << 30
)

const (
	// TraceparentBytes is the length of a traceparent in the log.
	TraceparentBytes = 55
	// MethodBytesMax bounds a method's name.
	MethodBytesMax = 256
)

// PushMethod is the method that a node calls to push a message to a session. Clients
// cannot call it.
const PushMethod = "baton.push"

// AckMethod is the method that a node calls to acknowledge the replies to its earlier
// calls.
const AckMethod = "baton.ack"

// CreateMethod is the method that a node calls to wait for the creation of a new session. It does nothing itself.
const CreateMethod = "baton.create"

// AppPrefix begins the keys that apps keep in a session.
const AppPrefix = "baton.app/"

// AppPrefixesMax bounds the prefixes of session ids for which one worker has apps.
const AppPrefixesMax = 1024

// IsAppTask reports whether a task belongs to an app. Such a task is named TYPE:NAME, after its session type.
func IsAppTask(name string) bool { return strings.Contains(name, ":") }

// TaskReportMethod is the method that a node calls with a TaskReport.
const TaskReportMethod = "baton.task.report"

// TaskCallMethod is the method that a node calls with a TaskCall.
const TaskCallMethod = "baton.task.call"

// ResolveMethod is the method with which a node retries or discards FailedWork. Its payload is a ResolveFailure.
// The reply is a TimerState that summarizes the failures from before the call, or empty if the session does not list that failure.
const ResolveMethod = "baton.failure.resolve"

// IsReservedMethod reports whether a method name is reserved for Baton. Applications can
// neither register nor call such a method.
func IsReservedMethod(name string) bool {
	return strings.HasPrefix(name, StreamOpenPrefix) || name == PushMethod || name == AckMethod || name == TaskReportMethod ||
		name == ResolveMethod ||
		name == CreateMethod ||
		name == ReadMethod ||
		name == RoomCallMethod ||
		name == TaskCallMethod
}

// SuspectsBytesMax bounds NoteRun.Suspects.
const SuspectsBytesMax = 512

// InheritedFirst is the first number of the attachments that a failover carries over to the next owner. Those of a pivot
// are lower, and those that an owner gives out are higher.
const InheritedFirst = 512

// IsInherited reports whether a failover has given an attachment its number.
func IsInherited(number uint64) bool {
	return InheritedFirst <= number && number < InheritedFirst+ClientWindowsMax
}

// IdleBatchMax bounds the sessions of one MoveIdle, Inherit, Sleep or ExportUnowned, so that it applies in milliseconds (S6).
const IdleBatchMax = 1024

const (
	// TimeJumpMin is the shortest gap between wall time and log time that counts as an outage.
	TimeJumpMin = time.Second
	// TimeJumpMax is the longest jump of log time that needs no operator's confirmation.
	TimeJumpMax = 24 * time.Hour
	// AgreedTimeJumpMax replaces TimeJumpMax after an outage, if the clocks of a majority of several voters agree.
	AgreedTimeJumpMax = 30 * 24 * time.Hour
	// DateTolerance is the largest error with which a clock still counts as right in a restore or a recovery.
	DateTolerance = time.Minute
)

// JumpLimitUS returns the longest jump of log time after an outage that needs no operator, in microseconds. several says that
// more than one clock agrees.
func (c *WallClock) JumpLimitUS(several bool) int64 {
	limit := TimeJumpMax
	if several {
		limit = AgreedTimeJumpMax
	}
	return limit.Microseconds() + int64(c.GetConfirmedUs())
}

// ShowsDate reports whether a voter's clock, as last recorded, is within DateTolerance of the cluster's time of day.
func (c *WallClock) ShowsDate(record *VoterClock) bool {
	return max(record.GetOffsetUs()-c.GetOffsetUs(), c.GetOffsetUs()-record.GetOffsetUs()) <= DateTolerance.Microseconds()
}

// ClockOf returns the record of a voter's clock, or nil.
func (c *WallClock) ClockOf(voter string) *VoterClock {
	for _, record := range c.GetClocks() {
		if record.GetNode() == voter {
			return record
		}
	}
	return nil
}

// Limits of the push history.
const (
	// PastPushesMax and PastPushBytesMax bound the pushes of one session, and their payloads.
	PastPushesMax    = 4096
	PastPushBytesMax = 1 << 20
	// PastPushLife is how long a push is kept at most, in log time without jumps.
	PastPushLife = 5 * time.Minute
	// PastPushOverheadBytes is counted for each push besides its payload.
	PastPushOverheadBytes = 128
	// PushHistoryDivisor divides the disk budget to give the limit of all sessions' histories.
	PushHistoryDivisor = 64
)

// ReplyHashBytes is the size of FollowedReply.hash.
const ReplyHashBytes = 16
