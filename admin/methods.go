package admin

import "io"

// Method declares one method of the admin API, for the client and for the nodes. A call is a
// POST of Req as JSON to Path on the management port of any node; an empty body is the zero
// Req. The response is Resp as JSON, or its bytes if Resp is an io.Reader. An error response has
// a status of 400 or above, and the body {"code": "…", "message": "…"}.
//
// To add a method, declare it here, give [Client] a method that calls it, and bind it to a
// handler in internal/operator/routes.go.
type Method[Req, Resp any] struct {
	Path string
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
	MethodStatus             = Method[struct{}, Status]{Path: "/v1/status"}
	MethodMembers            = Method[struct{}, []Member]{Path: "/v1/members"}
	MethodAudit              = Method[AuditRequest, []NodeAudit]{Path: "/v1/audit"}
	MethodVerify             = Method[struct{}, Verdict]{Path: "/v1/verify"}
	MethodOwnershipIntervals = Method[struct{}, []OwnershipInterval]{Path: "/v1/ownership-intervals"}
	MethodFailovers          = Method[struct{}, []Failover]{Path: "/v1/failovers", Leader: true}
	MethodLimits             = Method[struct{}, Limits]{Path: "/v1/limits"}
	MethodFinalizeUpgrade    = Method[struct{}, Upgrade]{Path: "/v1/upgrade/finalize", Leader: true}
	MethodDecideTimeJump     = Method[TimeJumpDecision, TimeJump]{Path: "/v1/time-jump/decide", Leader: true}
	MethodSetLimits          = Method[LimitsChange, Limits]{Path: "/v1/limits/set", Leader: true}
	MethodDebug              = Method[struct{}, Debug]{Path: "/v1/debug"}
	MethodTop                = Method[TopRequest, Top]{Path: "/v1/top"}
	MethodReport             = Method[ReportRequest, Report]{Path: "/v1/report"}
	MethodBackup             = Method[struct{}, io.Reader]{Path: "/v1/backup"}
)

// Sessions.
var (
	MethodSessions        = Method[SessionFilter, []SessionInfo]{Path: "/v1/sessions"}
	MethodUnownedSessions = Method[SessionFilter, []SessionInfo]{Path: "/v1/sessions/unowned"}
	MethodSession         = Method[SessionRef, SessionInfo]{Path: "/v1/sessions/show"}
	MethodExplain         = Method[SessionRef, Explanation]{Path: "/v1/sessions/explain"}
	MethodReadSession     = Method[ReadRequest, SessionContent]{Path: "/v1/sessions/read"}
	MethodReadItems       = Method[ItemsRequest, ItemPage]{Path: "/v1/sessions/items"}
	MethodCloseSession    = Method[SessionAct, struct{}]{Path: "/v1/sessions/close", Leader: true, Once: true}
	MethodRetryFailures   = Method[FailureRequest, []FailureOutcome]{Path: "/v1/sessions/retry", Once: true}
	MethodDiscardFailures = Method[FailureRequest, []FailureOutcome]{Path: "/v1/sessions/discard", Once: true}
	MethodBeginRestore    = Method[RestoreRequest, RestoreRef]{Path: "/v1/sessions/restore/begin", Leader: true}
	MethodStageRestore    = Method[RestorePage, struct{}]{Path: "/v1/sessions/restore/stage", Leader: true}
	MethodEndRestore      = Method[RestoreEnd, bool]{Path: "/v1/sessions/restore/end", Leader: true}
	MethodReplaceSecret   = Method[ReplaceSecretRequest, ReplacedSecret]{Path: "/v1/sessions/replace-secret", Once: true}
)

// Clients and their connections.
var (
	MethodClients           = Method[ClientFilter, ClientList]{Path: "/v1/clients"}
	MethodDisconnect        = Method[DisconnectRequest, Disconnected]{Path: "/v1/clients/disconnect", Once: true}
	MethodRevocations       = Method[RevocationKey, []Revocation]{Path: "/v1/revocations"}
	MethodLiftRevocation    = Method[RevocationKey, bool]{Path: "/v1/revocations/lift", Once: true}
	MethodConnections       = Method[ConnectionFilter, []ConnectionInfo]{Path: "/v1/connections"}
	MethodMigrateConnection = Method[ConnMoveReq, []MigrationInfo]{Path: "/v1/connections/migrate", Once: true}
)

// Moves and jobs.
var (
	MethodMigrate        = Method[MigrateRequest, MigrationInfo]{Path: "/v1/migrate", Leader: true, Once: true}
	MethodMigrations     = Method[MigrationsReq, []MigrationInfo]{Path: "/v1/migrations", Leader: true}
	MethodAbortMigration = Method[AbortReq, MigrationInfo]{Path: "/v1/migrations/abort"}
	MethodDrain          = Method[JobReq, JobInfo]{Path: "/v1/drain", Leader: true}
	MethodUndrain        = Method[NodeRef, struct{}]{Path: "/v1/undrain"}
	MethodRebalance      = Method[JobReq, RebalancePlan]{Path: "/v1/rebalance", Leader: true}
	MethodJobs           = Method[JobRef, []JobInfo]{Path: "/v1/jobs", Leader: true}
	MethodUpdateJob      = Method[JobUpdate, JobInfo]{Path: "/v1/jobs/update", Leader: true}
)

// Nodes and voters.
var (
	MethodFence          = Method[NodeRef, struct{}]{Path: "/v1/fence", Leader: true}
	MethodKill           = Method[NodeRef, Killed]{Path: "/v1/kill", Once: true}
	MethodLeave          = Method[NodeRef, ServerChange]{Path: "/v1/leave", Once: true}
	MethodTransferLeader = Method[NodeRef, struct{}]{Path: "/v1/raft/transfer-leader", Leader: true, Once: true}
	MethodPromote        = Method[NodeRef, ServerChange]{Path: "/v1/raft/promote", Leader: true, Once: true}
	MethodReplace        = Method[ReplaceRequest, ServerChange]{Path: "/v1/raft/replace", Leader: true, Once: true}
	MethodRemoveServer   = Method[RemoveRequest, ServerChange]{Path: "/v1/raft/remove", Leader: true, Once: true}
)

// Cells.
var (
	MethodCells         = Method[struct{}, CellsStatus]{Path: "/v1/cells"}
	MethodBalanceCells  = Method[struct{}, struct{}]{Path: "/v1/cells/balance", Leader: true}
	MethodRemoveCell    = Method[CellRef, struct{}]{Path: "/v1/cells/remove", Leader: true}
	MethodPauseHandoffs = Method[HandoffPause, struct{}]{Path: "/v1/cells/pause", Leader: true}
)

// Keys and tokens.
var (
	MethodKeys            = Method[struct{}, KeyRing]{Path: "/v1/keys"}
	MethodRotateKeys      = Method[KeyRotation, KeyRing]{Path: "/v1/keys/rotate", Leader: true}
	MethodCreateOpenToken = Method[OpenTokenRequest, OpenToken]{Path: "/v1/open-tokens/create", Leader: true}
	MethodAPITokens       = Method[struct{}, []APITokenInfo]{Path: "/v1/tokens"}
	MethodCreateAPIToken  = Method[APITokenReq, APITokenChange]{Path: "/v1/tokens/create"}
	MethodRevokeAPIToken  = Method[APITokenRef, APITokenChange]{Path: "/v1/tokens/revoke", Once: true}
	MethodJoinTokens      = Method[struct{}, []JoinTokenInfo]{Path: "/v1/join-tokens", Leader: true}
	MethodCreateJoinToken = Method[JoinTokenReq, JoinTokenResp]{Path: "/v1/join-tokens/create", Leader: true}
	MethodRevokeJoinToken = Method[JoinTokenReq, JoinTokenResp]{Path: "/v1/join-tokens/revoke", Leader: true}
)
