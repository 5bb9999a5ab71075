package admin

import "io"

// Method declares one method of the admin API, for the client and for the nodes. A call is a
// POST of Req as JSON to Path on the management port of any node; an empty body is the zero
// Req. The response is Resp as JSON, or its bytes if Resp is an io.Reader. An error response has
// a status of 400 or above, and the body {"code": "…", "message": "…"}.
//
// To add a method, declare it here, give [Client] a method that calls it, and bind it to a
// handler in server/internal/operator/routes.go.
type Method[Req, Resp any] struct {
	Path string
	// Access is required. Unless it is Inspects, the node puts the caller's name into the field By of
	// Req, if there is one, and the caller's text follows in parentheses.
	Access Access
	// Leader is set if the method runs on the leader. Other nodes forward it.
	Leader bool
	// Once is set if the method is not idempotent. Client then tries another node only if it
	// is certain that the request was not executed.
	Once bool
}

// CellPathPrefix, followed by the name of a cell and a method's Path, is the path of that method for one
// cell. See [Client.InCell].
const CellPathPrefix = "/cells/"

// The cluster as a whole.
var (
	MethodStatus              = Method[struct{}, Status]{Path: "/v1/status", Access: Inspects}
	MethodAudit               = Method[AuditRequest, []NodeAudit]{Path: "/v1/audit", Access: Changes}
	MethodErase               = Method[struct{}, []CellErasure]{Path: "/v1/erase", Access: Changes}
	MethodVerify              = Method[struct{}, Verdict]{Path: "/v1/verify", Access: Inspects}
	MethodOwnershipIntervals  = Method[struct{}, []OwnershipInterval]{Path: "/v1/ownership-intervals", Access: Inspects}
	MethodFailovers           = Method[struct{}, []Failover]{Path: "/v1/failovers", Access: Inspects, Leader: true}
	MethodLimits              = Method[struct{}, Limits]{Path: "/v1/limits", Access: Inspects}
	MethodFinalizeUpgrade     = Method[struct{}, Upgrade]{Path: "/v1/upgrade/finalize", Access: Changes, Leader: true}
	MethodDecideTimeJump      = Method[TimeJumpDecision, TimeJumpOutcome]{Path: "/v1/time-jump/decide", Access: Changes, Leader: true}
	MethodSetLimits           = Method[LimitsChange, Limits]{Path: "/v1/limits/set", Access: Changes, Leader: true}
	MethodDebug               = Method[struct{}, Debug]{Path: "/v1/debug", Access: ReadsData}
	MethodTop                 = Method[TopRequest, Top]{Path: "/v1/top", Access: Inspects}
	MethodReport              = Method[ReportRequest, Report]{Path: "/v1/report", Access: Inspects}
	MethodBackup              = Method[struct{}, io.Reader]{Path: "/v1/backup", Access: BacksUp}
	MethodBackupPolicy        = Method[struct{}, BackupPolicy]{Path: "/v1/backup/policy", Access: Inspects}
	MethodRequestBase         = Method[struct{}, BaseRequest]{Path: "/v1/backup/base", Access: Changes, Leader: true}
	MethodFormerBackups       = Method[struct{}, []FormerBackup]{Path: "/v1/backup/former", Access: Inspects, Leader: true}
	MethodDeleteFormerBackups = Method[DeleteBackupRequest, []FormerBackup]{Path: "/v1/backup/former/delete", Access: Changes, Leader: true}
	MethodResumeBackup        = Method[struct{}, BaseRequest]{Path: "/v1/backup/resume", Access: Changes, Leader: true}
	MethodSetBackupPolicy     = Method[BackupPolicyChange, BackupPolicy]{Path: "/v1/backup/policy/set", Access: Changes, Leader: true}
)

// Sessions.
var (
	MethodSessions          = Method[SessionFilter, []SessionInfo]{Path: "/v1/sessions", Access: Inspects}
	MethodUsers             = Method[UsersRequest, []UserUsage]{Path: "/v1/users", Access: Inspects}
	MethodUnownedSessions   = Method[SessionFilter, []SessionInfo]{Path: "/v1/sessions/unowned", Access: Inspects}
	MethodSession           = Method[SessionRef, SessionInfo]{Path: "/v1/sessions/show", Access: Inspects}
	MethodExplain           = Method[SessionRef, Explanation]{Path: "/v1/sessions/explain", Access: Inspects}
	MethodReadSession       = Method[ReadRequest, SessionContent]{Path: "/v1/sessions/read", Access: ReadsData}
	MethodReadItems         = Method[ItemsRequest, ItemPage]{Path: "/v1/sessions/items", Access: ReadsData}
	MethodOpenSession       = Method[OpenRequest, OpenedSession]{Path: "/v1/sessions/open", Access: Changes, Once: true}
	MethodCallSession       = Method[CallRequest, []byte]{Path: "/v1/sessions/call", Access: Changes, Once: true}
	MethodCloseSession      = Method[SessionAct, struct{}]{Path: "/v1/sessions/close", Access: Changes, Leader: true, Once: true}
	MethodRetryFailures     = Method[FailureRequest, []FailureOutcome]{Path: "/v1/sessions/retry", Access: Changes, Once: true}
	MethodDeadLetters       = Method[DeadLetterFilter, []DeadLetter]{Path: "/v1/dead-letters", Access: Inspects}
	MethodResolveDeadLetter = Method[DeadLetterRequest, struct{}]{Path: "/v1/dead-letters/resolve", Access: Changes}
	MethodDiscardFailures   = Method[FailureRequest, []FailureOutcome]{Path: "/v1/sessions/discard", Access: Changes, Once: true}
	MethodReplaceSecret     = Method[ReplaceSecretRequest, ReplacedSecret]{Path: "/v1/sessions/replace-secret", Access: Changes, Once: true}
	MethodBeginRestore      = Method[RestoreRequest, RestoreRef]{Path: "/v1/sessions/restore/begin", Access: Changes, Leader: true}
	MethodStageRestore      = Method[RestorePage, struct{}]{Path: "/v1/sessions/restore/stage", Access: Changes, Leader: true}
	MethodEndRestore        = Method[RestoreEnd, bool]{Path: "/v1/sessions/restore/end", Access: Changes, Leader: true}
	MethodRestoreMany       = Method[RestoreSteps, []RestoreResult]{Path: "/v1/sessions/restore/many", Access: Changes, Leader: true}
)

// The logins of web sites.
var (
	MethodLogins      = Method[LoginFilter, []LoginInfo]{Path: "/v1/logins", Access: Inspects}
	MethodCountLogins = Method[SiteRef, SiteCounts]{Path: "/v1/logins/count", Access: Inspects}
	MethodEndLogins   = Method[EndLoginsRequest, EndedLogins]{Path: "/v1/logins/end", Access: Changes}
	MethodResetSite   = Method[SiteRef, struct{}]{Path: "/v1/logins/reset", Access: Changes}
)

// Clients and their connections.
var (
	MethodClients           = Method[ClientFilter, ClientList]{Path: "/v1/clients", Access: Inspects}
	MethodDisconnect        = Method[DisconnectRequest, Disconnected]{Path: "/v1/clients/disconnect", Access: Changes, Once: true}
	MethodRevocations       = Method[RevocationKey, []Revocation]{Path: "/v1/revocations", Access: Inspects}
	MethodLiftRevocation    = Method[RevocationKey, bool]{Path: "/v1/revocations/lift", Access: Changes, Once: true}
	MethodConnections       = Method[ConnectionFilter, []ConnectionInfo]{Path: "/v1/connections", Access: Inspects}
	MethodMigrateConnection = Method[ConnMoveReq, []MigrationInfo]{Path: "/v1/connections/migrate", Access: Changes, Once: true}
)

// Moves and jobs.
var (
	MethodMigrate        = Method[MigrateRequest, MigrationInfo]{Path: "/v1/migrate", Access: Changes, Leader: true, Once: true}
	MethodMigrations     = Method[MigrationsReq, []MigrationInfo]{Path: "/v1/migrations", Access: Inspects, Leader: true}
	MethodAbortMigration = Method[AbortReq, MigrationInfo]{Path: "/v1/migrations/abort", Access: Changes}
	MethodDrain          = Method[JobReq, JobInfo]{Path: "/v1/drain", Access: Changes, Leader: true}
	MethodUndrain        = Method[NodeRef, struct{}]{Path: "/v1/undrain", Access: Changes}
	MethodRebalance      = Method[JobReq, RebalancePlan]{Path: "/v1/rebalance", Access: Changes, Leader: true}
	MethodJobs           = Method[JobRef, []JobInfo]{Path: "/v1/jobs", Access: Inspects, Leader: true}
	MethodUpdateJob      = Method[JobUpdate, JobInfo]{Path: "/v1/jobs/update", Access: Changes, Leader: true}
)

// Nodes and voters.
var (
	MethodFence          = Method[NodeRef, struct{}]{Path: "/v1/fence", Access: Changes, Leader: true}
	MethodLeave          = Method[NodeRef, ServerChange]{Path: "/v1/leave", Access: Changes, Once: true}
	MethodTransferLeader = Method[NodeRef, struct{}]{Path: "/v1/raft/transfer-leader", Access: Changes, Leader: true, Once: true}
	MethodPromote        = Method[NodeRef, ServerChange]{Path: "/v1/raft/promote", Access: Changes, Leader: true, Once: true}
	MethodReplace        = Method[ReplaceRequest, ServerChange]{Path: "/v1/raft/replace", Access: Changes, Leader: true, Once: true}
	MethodRemoveServer   = Method[RemoveRequest, ServerChange]{Path: "/v1/raft/remove", Access: Changes, Leader: true, Once: true}
)

// Cells.
var (
	MethodCells         = Method[struct{}, CellsStatus]{Path: "/v1/cells", Access: Inspects}
	MethodBalanceCells  = Method[struct{}, struct{}]{Path: "/v1/cells/balance", Access: Changes, Leader: true}
	MethodRemoveCell    = Method[CellRef, struct{}]{Path: "/v1/cells/remove", Access: Changes, Leader: true}
	MethodPauseHandoffs = Method[HandoffPause, struct{}]{Path: "/v1/cells/pause", Access: Changes, Leader: true}
)

// Keys and tokens.
var (
	MethodKeys            = Method[struct{}, KeyRing]{Path: "/v1/keys", Access: Inspects}
	MethodRotateKeys      = Method[KeyRotation, KeyRing]{Path: "/v1/keys/rotate", Access: Changes, Leader: true}
	MethodCreateOpenToken = Method[OpenTokenRequest, OpenToken]{Path: "/v1/open-tokens/create", Access: Changes, Leader: true}
	MethodAPITokens       = Method[struct{}, []APITokenInfo]{Path: "/v1/tokens", Access: Inspects}
	MethodCreateAPIToken  = Method[APITokenReq, APITokenChange]{Path: "/v1/tokens/create", Access: Changes}
	MethodRevokeAPIToken  = Method[APITokenRef, APITokenChange]{Path: "/v1/tokens/revoke", Access: Changes, Once: true}
	MethodJoinTokens      = Method[struct{}, []JoinTokenInfo]{Path: "/v1/join-tokens", Access: Inspects, Leader: true}
	MethodCreateJoinToken = Method[JoinTokenReq, JoinTokenResp]{Path: "/v1/join-tokens/create", Access: Changes, Leader: true}
	MethodRevokeJoinToken = Method[JoinTokenReq, JoinTokenResp]{Path: "/v1/join-tokens/revoke", Access: Changes, Leader: true}
)

// Operators and machines.
var (
	MethodOperators      = Method[struct{}, []OperatorInfo]{Path: "/v1/operators", Access: Inspects}
	MethodCreateOperator = Method[OperatorCertificate, OperatorChange]{Path: "/v1/operators/create", Access: Changes, Leader: true}
	MethodRevokeOperator = Method[OperatorRef, OperatorChange]{Path: "/v1/operators/revoke", Access: Changes, Leader: true}
	MethodLockOut        = Method[LockOutRequest, LockOutResult]{Path: "/v1/lock-out", Access: Changes, Leader: true}
)
