package admin

import (
	"cmp"
	"net"
	"strconv"
	"time"
)

// The responses of the admin API. The command line prints the same JSON with
// --json. Names are stable, durations are integer microseconds, sizes bytes.

// Status is one node's view of the cluster, combined with a report from each node.
//
// If Cells is not empty, it covers these cells. Then Leader, LeaderAddr, Term, AppliedIndex and Quorum describe
// the cell of the responding node. Counts are sums over the cells that respond, and the other figures are
// those of the worst cell.
type Status struct {
	ClusterID string `json:"cluster_id"`
	// Cell is the cell of the responding node. Like each field Cell in this package, it is empty until the
	// cluster has had a second cell.
	Cell         string `json:"cell,omitempty"`
	Leader       string `json:"leader"` // name, empty while there is none
	LeaderAddr   string `json:"leader_addr"`
	Term         uint64 `json:"term"`
	AppliedIndex uint64 `json:"applied_index"`
	FeatureLevel uint32 `json:"feature_level"`
	// BuildFeatureLevel is the [FeatureLevel] of the responding node's build. If it is above the cluster's level, in the
	// field FeatureLevel, an upgrade still waits for [Client.FinalizeUpgrade].
	BuildFeatureLevel uint32 `json:"build_feature_level"`
	Epoch             uint64 `json:"epoch"` // the highest so far
	Healthy           bool   `json:"healthy"`
	// NodesHealthy is Healthy without regard to apps, low disks, budgets, backups and BrokenLinks. Wait for it before you start an app.
	NodesHealthy     bool `json:"nodes_healthy"`
	Quorum           int  `json:"quorum"`
	FailureTolerance int  `json:"failure_tolerance"`
	// SurvivesZoneLoss is set if the voters have zones, and the loss of any one zone would leave each cell a quorum
	// of healthy voters. CriticalZones lists the zones whose loss would not. A voter without a zone counts as being in all.
	SurvivesZoneLoss bool     `json:"survives_zone_loss"`
	CriticalZones    []string `json:"critical_zones,omitempty"`
	// NodesMissing is how many of the expected nodes are missing; see server.Config.ExpectedNodes. It does not affect Healthy.
	NodesMissing int `json:"nodes_missing,omitempty"`
	// VotesPending counts votes that are about to be given to a server, and VotesMissing votes for
	// which no server is available. The cluster is healthy only if both are zero.
	VotesPending int `json:"votes_pending"`
	VotesMissing int `json:"votes_missing"`

	Sessions    SessionTotal `json:"sessions"`
	FailedWork  int          `json:"failed_work"`            // of all sessions; see FailureInfo
	DeadLetters int          `json:"dead_letters,omitempty"` // see DeadLetter
	Keys        int          `json:"keys"`                   // of the Redis protocol
	RedisBudget Budget       `json:"redis_budget"`
	DiskBudget  Budget       `json:"disk_budget"`
	// ShortOfDisk is set while a cell refuses growth and large writes, because too few of its voters have room on their disks.
	ShortOfDisk bool `json:"short_of_disk,omitempty"`
	// CallsPerSecond counts the runs of all handlers and the requests for logins, in each node's last interval of 10 seconds.
	CallsPerSecond float64      `json:"calls_per_s"`
	TimeJump       TimeJump     `json:"time_jump"`
	Backup         BackupStatus `json:"backup,omitzero"` // zero if the cluster writes no backups
	Nodes          []NodeStatus `json:"nodes"`
	// Sites lists the web sites that keep their logins in the cluster, sorted by name. Of more than 100 sites in a cell,
	// only the 100 with the most logins are counted.
	Sites []SiteStatus `json:"sites,omitempty"`
	// Tokens lists the API tokens, sorted by name.
	Tokens []APITokenInfo `json:"tokens,omitempty"`
	// OperatorEnds holds, by an operator's name, when the last of that operator's valid certificates ends.
	OperatorEnds map[string]time.Time `json:"operator_ends,omitempty"`
	// BrokenLinks lists the connections between running nodes that cannot be made. The cluster is healthy only without any.
	BrokenLinks []BrokenLink `json:"broken_links,omitempty"`
	// Detection sums the counts of all nodes since their start. A node counts only while it leads.
	Detection DetectionCounts `json:"detection"`
	// Cells and HandoffsPaused are as in CellsStatus. They are zero if the status covers one cell.
	Cells          []CellStatus `json:"cells,omitempty"`
	HandoffsPaused bool         `json:"handoffs_paused,omitempty"`
}

// DetectionCounts counts how often a node was wrongly suspected of having failed (FalseAlarms), and how often a node was
// declared dead and barred from writing (Fences).
type DetectionCounts struct {
	FalseAlarms uint64 `json:"false_alarms"`
	Fences      uint64 `json:"fences"`
}

// SessionTotal counts sessions.
type SessionTotal struct {
	Total     int `json:"total"`
	Attached  int `json:"attached"`
	Migrating int `json:"migrating"`
	Asleep    int `json:"asleep"` // idle, and without an owner until they are needed
	Logins    int `json:"logins"` // of web sites; they need no owner, and do not count as Asleep
	// Unreadable sessions have no owner, because their state version is above that of all active nodes.
	Unreadable int `json:"unreadable"`
}

// Budget holds the use and the limit of a budget, in bytes. The disk budget counts all sessions, their items and the
// Redis keys. The Redis budget counts only those keys.
type Budget struct {
	Used  uint64 `json:"used"`
	Limit uint64 `json:"limit"`
}

// IsUsedUp reports whether less than a hundredth of the budget is left. Large writes are refused by then, or soon will be.
func (b Budget) IsUsedUp() bool { return b.Used > b.Limit-b.Limit/100 }

// Endpoint holds the addresses of a node's user port and management port.
type Endpoint struct {
	Host     string `json:"host"` // of the user port
	UserPort int    `json:"user_port"`
	MgmtHost string `json:"mgmt_host"`
	MgmtPort int    `json:"mgmt_port"`
}

// UserAddr returns host:port at which clients reach the node.
func (e Endpoint) UserAddr() string { return net.JoinHostPort(e.Host, strconv.Itoa(e.UserPort)) }

// MgmtAddr returns host:port at which nodes and operators reach the node.
func (e Endpoint) MgmtAddr() string {
	return net.JoinHostPort(cmp.Or(e.MgmtHost, e.Host), strconv.Itoa(e.MgmtPort))
}

// NodeStatus is one node in a Status. The fields that the node reports itself, such as
// FsyncP99US, LogWrites, Batch and Conns, are zero if it is unreachable. If its whole cell is, so are
// Voter, Sessions and Attached.
type NodeStatus struct {
	Name        string   `json:"name"`
	ID          string   `json:"id"`
	Cell        string   `json:"cell,omitempty"`
	Zone        string   `json:"zone,omitempty"`
	Incarnation uint64   `json:"incarnation"`
	Roles       []string `json:"roles"` // server, worker
	Voter       bool     `json:"voter"`
	State       string   `json:"state"`               // active, draining, suspect, fenced, joining
	Suspicion   string   `json:"suspicion,omitempty"` // why suspect
	// Gossip is the node's state in gossip, as the responding node of its cell sees it: alive, suspect, dead, left or unknown.
	Gossip string `json:"gossip"`
	// LastContactUS is the time since gossip last heard of the node.
	LastContactUS int64 `json:"last_contact_us"`
	// StateVersion is the newest state version that the node's application reads.
	StateVersion uint32 `json:"state_version"`
	// DrainedBy names the requester of a drain, if the node accepts no sessions until Undrain.
	DrainedBy string `json:"drained_by,omitempty"`
	// LeaseLeftUS is how long the node may still serve reads under its lease. At 0 it confirms
	// every read with the voters.
	LeaseLeftUS int64   `json:"lease_left_us"`
	Reachable   bool    `json:"reachable"`
	Faults      []Fault `json:"faults"` // why it cannot do its work although it responds
	// TaskQueue is the number of the node's sessions in which a due task waits for its turn.
	TaskQueue int `json:"task_queue,omitempty"`
	// QuotaWait describes the latest work that has waited for a quota on the node, within the last minute.
	QuotaWait string `json:"quota_wait,omitempty"`
	// SetAside holds the directories in which the node has kept damaged files, or a database that most voters have disagreed with.
	SetAside     []string   `json:"set_aside,omitempty"`
	Endpoint     Endpoint   `json:"endpoint"`
	Sessions     int        `json:"sessions"`
	Attached     int        `json:"attached"`
	AppliedIndex uint64     `json:"applied_index"`
	FsyncP99US   int64      `json:"fsync_p99_us"`
	LogWrites    uint64     `json:"log_writes"` // to raft's log, each synced, since the node's start
	Version      string     `json:"version"`
	Batch        Batch      `json:"batch"`
	Conns        ConnCounts `json:"conns"`
	Storage      Storage    `json:"storage"`
	// Apps counts the apps that are connected to the node's web port.
	Apps int `json:"apps,omitempty"`
	// AppPrefixes lists the prefixes of the session ids that these apps serve, such as "cart:".
	AppPrefixes []string `json:"app_prefixes,omitempty"`
	// PlainPorts names the ports, "web" or "Redis", that listen for other machines without TLS, although the operator has not
	// allowed that. Once the upgrade from release 0.7 is final, they refuse those machines.
	PlainPorts []string `json:"plain_ports,omitempty"`
	// StrayAudience has the claim aud of a token that the node has accepted although no audience is set. It is empty once
	// that upgrade is final, because such tokens are then refused.
	StrayAudience string `json:"stray_audience,omitempty"`
	// DifferingSettings names the settings for which the node was started with another value than the cluster has. The
	// node follows the cluster.
	DifferingSettings []string `json:"differing_settings,omitempty"`
	// Stopping is set while the node shuts down or leaves.
	Stopping bool `json:"stopping,omitempty"`
	// IgnoresAuth is set if the cluster has keys that verify users, and the node's program has its own hook instead.
	IgnoresAuth bool `json:"ignores_auth,omitempty"`
	// RedisRefusals names what Redis would do, but the node's Redis port or an agent has refused within the last hour, such as
	// "command:blpop", "lua:cjson" or "limit:value-size".
	RedisRefusals []string `json:"redis_refusals,omitempty"`
	// KeysProblem says why the node's last fetch of the key set in the setting auth has failed.
	KeysProblem string `json:"keys_problem,omitempty"`
	// CertificateEnd is when the node's certificate expires, zero if the node is unreachable.
	CertificateEnd time.Time `json:"certificate_end,omitzero"`
	// OtherCertificates holds when the further certificates of the node end, by CertificateOfAuthority and the like.
	OtherCertificates map[string]time.Time `json:"other_certificates,omitempty"`
	// ClockAheadUS is how far the node's wall clock is ahead of the clocks of most nodes, negative
	// if it is behind. Differences under two seconds are reported as 0.
	ClockAheadUS int64 `json:"clock_ahead_us,omitempty"`
}

// ConnCounts counts a node's client connections. Open is the current number. The other
// counters are totals since the node's start: completed handshakes (Full, Resumed, ZeroRTT),
// connections that a limit refused (Refused), and connections that QUIC refused because its
// accept queue was full (Overflown). A refused client retries by itself.
type ConnCounts struct {
	Open      int    `json:"open"`
	Full      uint64 `json:"full"`
	Resumed   uint64 `json:"resumed"`
	ZeroRTT   uint64 `json:"zero_rtt"`
	Refused   uint64 `json:"refused"`
	Overflown uint64 `json:"overflown"`
	// WaitingMost is the largest number of handshakes that have waited for a processor at once,
	// and WaitingMax is its limit. SpreadUS is the period, in microseconds, over which the node's
	// clients would reconnect to other nodes if it died now.
	WaitingMost int   `json:"waiting_most"`
	WaitingMax  int   `json:"waiting_max"`
	SpreadUS    int64 `json:"spread_us"`
	// Standbys counts the clients that keep a connection to this node in case their session's
	// owner fails.
	Standbys int `json:"standbys"`
}

// Batch describes the number of commands per log entry, for the entries that the node has
// proposed as leader since its start.
type Batch struct {
	Entries  uint64 `json:"entries"`
	Commands uint64 `json:"commands"`
	// Histogram counts entries by how many commands they held.
	Histogram []BatchBucket `json:"histogram"`
}

// BatchBucket counts the entries with at most Max commands, and more than the previous
// bucket's Max.
type BatchBucket struct {
	Max     uint64 `json:"max"`
	Entries uint64 `json:"entries"`
}

// SessionInfo describes a session, as `session show` and `session list` print it.
type SessionInfo struct {
	ID           string `json:"id"`
	Cell         string `json:"cell,omitempty"`
	Owner        string `json:"owner"`  // node name, empty: none that is valid
	Asleep       bool   `json:"asleep"` // it is idle, and gets an owner when it is needed
	Incarnation  uint64 `json:"incarnation"`
	Epoch        uint64 `json:"epoch"`
	Identity     string `json:"identity"` // of the client that opened it, empty: not known
	Attached     int    `json:"attached"`
	TTLS         int64  `json:"ttl_s"`        // -1: never
	ExpiresInS   int64  `json:"expires_in_s"` // until the TTL ends or Deadline comes; -1: no TTL runs, and there is no Deadline
	Bytes        uint64 `json:"bytes"`
	NextSeq      uint64 `json:"next_seq"`  // of the client instance attached last
	AckedSeq     uint64 `json:"acked_seq"` // the highest acknowledged one
	Migration    uint64 `json:"migration"` // 0: none
	StateVersion uint32 `json:"state_version"`
	StateHash    string `json:"state_hash,omitempty"`
	FailedWork   int    `json:"failed_work"` // see FailureInfo
	// Failures has the oldest groups of the failed work. Only a listing with SessionFilter.Failures sets it.
	Failures []FailureGroup `json:"failures,omitempty"`
	// Sponsor is set if a message from another session has opened this session, for another user or for nobody. It is the
	// user who caused that message. The session counts towards the sponsor's quota, but gives the sponsor no rights.
	Sponsor string `json:"sponsor,omitempty"`
	// Login is set for the login of a web site, which never has an owner.
	Login bool `json:"login,omitempty"`
	// User is the user whose login the session is. Deadline is when the session ends even if it is in use.
	User     string    `json:"user,omitempty"`
	Deadline time.Time `json:"deadline,omitzero"`
	// Clients lists the attached client instances. Only Client.Session sets it.
	Clients []string `json:"clients,omitempty"`
	// ClientIdentities holds the identity of each element of Clients.
	ClientIdentities []string `json:"client_identities,omitempty"`
	// Contents is set only by Client.Session.
	Contents *SessionContents `json:"contents,omitempty"`
}

// Explanation is the known ownership history of a session, oldest first, and the operators'
// acts on it.
type Explanation struct {
	ID      string        `json:"id"`
	Changes []OwnerChange `json:"changes"`
	Acts    []OperatorAct `json:"acts"`
	// Gone is set if the session no longer exists: session_closed, session_expired or
	// unknown_session. Only Acts are known then.
	Gone string `json:"gone,omitempty"`
}

// OwnerChange is one change of owner.
type OwnerChange struct {
	Epoch       uint64    `json:"epoch"`
	Owner       string    `json:"owner"`
	Incarnation uint64    `json:"incarnation"`
	From        string    `json:"from"`
	Index       uint64    `json:"index"`
	At          time.Time `json:"at"`
	Reason      string    `json:"reason"`
	By          string    `json:"by"`
	Migration   uint64    `json:"migration"`
	PauseUS     uint64    `json:"pause_us"`
	// Metadata is the MigrateRequest.Metadata of the move. It is set only as long as the migration's record is kept.
	Metadata map[string]string `json:"metadata,omitempty"`
}

// MigrationInfo is a migration, under way or ended.
type MigrationInfo struct {
	Migration uint64 `json:"migration"` // unique within Cell
	Cell      string `json:"cell,omitempty"`
	// At is when it began. Only Migrations sets it, and only together with Cell.
	At      time.Time `json:"at,omitzero"`
	Session string    `json:"session"`
	// Sessions is set if the migration moves a batch of sessions for a drain; Session and Epoch are then not set. It is how
	// many sessions may move or, once the change of owner is committed, how many have moved.
	Sessions uint32 `json:"sessions,omitempty"`
	State    string `json:"state"`
	From     string `json:"from"`
	To       string `json:"to"`
	Epoch    uint64 `json:"epoch"` // after the pivot, else the source's
	Reason   string `json:"reason"`
	By       string `json:"by"`
	Why      string `json:"why,omitempty"`  // of an abort
	Code     string `json:"code,omitempty"` // of a failure, where several moves are reported at once
	PauseUS  uint64 `json:"pause_us"`
	// Parts is set in the response to Migrate.
	Parts *PauseParts `json:"parts,omitempty"`
	// Connections lists the clients' connections at the source. It is set together with Parts.
	Connections []MovedConnection `json:"connections,omitempty"`
	// Steps is filled in the response to Migrate. In Migrations, only the leader fills it: for the migrations that run, and
	// for the last 50 that have ended in its term.
	Steps    []MigrationStep   `json:"steps"`
	Priority uint32            `json:"priority,omitempty"`
	Metadata map[string]string `json:"metadata,omitempty"` // the requester's
}

// PauseParts divides the pause of a move into its phases, as the nodes measured them.
type PauseParts struct {
	FreezeUS   uint64 `json:"freeze_us"`   // finishing running handlers, capturing live state
	TransferUS uint64 `json:"transfer_us"` // sealing the state and sending it to the target
	CommitUS   uint64 `json:"commit_us"`   // the pivot in the log
}

// MovedConnection is a connection that served a session at the source of a move. Identity is
// the name in the certificate of a relaying node, and empty for a client.
type MovedConnection struct {
	Client        string `json:"client"` // instance id
	Identity      string `json:"identity"`
	ALPN          string `json:"alpn"`
	TLS           string `json:"tls"`
	CipherSuite   string `json:"cipher_suite"`
	RTTUS         uint64 `json:"rtt_us"` // smoothed
	BytesSent     uint64 `json:"bytes_sent"`
	BytesReceived uint64 `json:"bytes_received"`
	PacketsLost   uint64 `json:"packets_lost"`
}

// MigrationStep is one state that a migration went through.
type MigrationStep struct {
	State  string    `json:"state"`
	At     time.Time `json:"at"`
	TookUS int64     `json:"took_us"`
}

// Quantiles of measured durations, in microseconds.
type Quantiles struct {
	P50 int64 `json:"p50"`
	P99 int64 `json:"p99"`
	Max int64 `json:"max"`
}

// DrainReport is the progress or the result of a drain or a rebalance.
type DrainReport struct {
	Node   string `json:"node,omitempty"` // of a drain
	Job    uint64 `json:"job"`
	State  string `json:"state"`            // running, paused, done, cancelled, failed
	Code   string `json:"code,omitempty"`   // why it failed
	Reason string `json:"reason,omitempty"` // why it is paused or ended
	// Waiting is why no move begins at present.
	Waiting string `json:"waiting,omitempty"`
	// Trouble is the error of the last failed move.
	Trouble string `json:"trouble,omitempty"`
	Moved   int    `json:"moved"`
	// Failed counts the moves that failed and did not succeed on a later attempt.
	Failed int `json:"failed"`
	// Lost sessions existed before and are missing now, although they were not
	// closed and did not expire.
	Lost int `json:"lost"`
	// Duplicated counts the sessions that are active on more than one node in one epoch.
	// Unreachable names the nodes that could not be checked.
	Duplicated  int       `json:"duplicated"`
	Unreachable []string  `json:"unreachable,omitempty"`
	PauseUS     Quantiles `json:"pause_us"`
	TookUS      int64     `json:"took_us"`
	Remaining   int       `json:"remaining"`
}

// Ended reports whether the job is over, successfully or not.
func (r DrainReport) Ended() bool {
	return r.State == "done" || r.State == "cancelled" || r.State == "failed"
}

// JobInfo is a drain or a rebalance.
type JobInfo struct {
	Job         uint64    `json:"job"` // unique within Cell
	Cell        string    `json:"cell,omitempty"`
	Kind        string    `json:"kind"`  // drain, rebalance
	State       string    `json:"state"` // running, paused, done, cancelled, failed
	Node        string    `json:"node,omitempty"`
	Priority    uint32    `json:"priority"`
	Placement   string    `json:"placement"`
	MaxPauseUS  int64     `json:"max_pause_us"` // 0: unbounded, as are the next two
	Rate        uint32    `json:"rate"`
	Concurrency uint32    `json:"concurrency"`
	By          string    `json:"by"`
	At          time.Time `json:"at"`
	Planned     uint64    `json:"planned"`
	Moved       uint64    `json:"moved"`
	Aborted     uint64    `json:"aborted"` // migrations rolled back; most were tried again
	Failed      uint64    `json:"failed"`  // moves given up
	Remaining   int       `json:"remaining"`
	Active      int       `json:"active"` // moves under way
	Window      int       `json:"window"` // how many sessions MaxPause allows to move concurrently at present
	Waiting     string    `json:"waiting,omitempty"`
	Trouble     string    `json:"trouble,omitempty"` // of the last move that failed
	Code        string    `json:"code,omitempty"`
	Reason      string    `json:"reason,omitempty"`
	PauseUS     Quantiles `json:"pause_us"`
	TookUS      int64     `json:"took_us"`
}

// RebalancePlan holds the moves of a rebalance, and the number of sessions on each node before
// and after it.
type RebalancePlan struct {
	DryRun  bool   `json:"dry_run"`
	Job     uint64 `json:"job"` // 0: none was started
	Cell    string `json:"cell,omitempty"`
	Planned int    `json:"planned"`
	Left    int    `json:"left"` // moves beyond the limit
	// Moves, Before and After are empty if the job was started by an earlier attempt whose
	// response was lost.
	Moves  []PlannedMove  `json:"moves"`
	Before map[string]int `json:"before"`
	After  map[string]int `json:"after"`
}

// PlannedMove is one move of a plan.
type PlannedMove struct {
	Session string `json:"session"`
	From    string `json:"from"`
	To      string `json:"to"`
}

// Verdict is the result of Verify.
type Verdict struct {
	OK          bool        `json:"ok"`
	Checked     int         `json:"checked"` // serving intervals compared
	Index       uint64      `json:"index"`   // at which the hashes were compared; 0 for several cells
	Hashes      []StateHash `json:"hashes"`
	DoubleOwned int         `json:"double_owned"`
	Overlaps    int         `json:"overlaps"`
	Violations  []string    `json:"violations"`
	Unreachable []string    `json:"unreachable"` // nodes that did not respond
	// UnreachableCells names the cells that could not be checked, because they have no majority or do not respond.
	UnreachableCells []string `json:"unreachable_cells,omitempty"`
	// Slots is the number of slots that were checked to have exactly one home. It is 0 if the verdict covers one
	// cell, a cell is unreachable, or slots moved too fast to be compared.
	Slots int `json:"slots,omitempty"`
}

// StateHash is a node's hash of the replicated state at a log index.
type StateHash struct {
	Node  string `json:"node"`
	Cell  string `json:"cell,omitempty"`
	Index uint64 `json:"index"`
	Hash  string `json:"hash"`
}

// OwnershipInterval is one node's record of serving a session in one epoch, that is, between two changes of the session's
// owner. First and Last are the positions in the Raft log of the first and the last command or marker of a read that the node
// saw committed for the session. Positions of different cells cannot be compared.
type OwnershipInterval struct {
	Cell        string `json:"cell,omitempty"`
	Session     string `json:"session"`
	Epoch       uint64 `json:"epoch"`
	Worker      string `json:"worker"`
	Incarnation uint64 `json:"incarnation"`
	First       uint64 `json:"first"`
	Last        uint64 `json:"last"`
	Active      bool   `json:"active"`
}
