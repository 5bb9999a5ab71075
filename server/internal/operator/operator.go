// Package operator is the server side of the admin API, whose methods package admin declares.
// routes.go binds each method to its handler. Any node accepts any request, and forwards it to
// the leader, or to another cell (routing.go), if the method requires that.
//
// The node that receives a request checks the caller's credential and role, and writes the audit
// log (auditlog.go). It does not verify certificates: the management port does.
package operator

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/cells"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/membership"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/internal/history"
	"github.com/baton-cluster/baton/server/internal/trust"
	"github.com/baton-cluster/baton/server/upgradecheck"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker"
	"github.com/baton-cluster/baton/worker/nodecall"
)

// Proposer commits commands to the replicated log.
type Proposer interface {
	ProposeWait(ctx context.Context, cmds ...*wire.Command) ([]*wire.Result, error)
}

// Group is the Raft group.
type Group interface {
	Proposer
	LogTimeUS() uint64
	IsLeader() bool
	Leader() (id, addr string)
	Stats() cluster.Stats
	Servers() []cluster.Server
	RequestVoteCount(ctx context.Context) (cluster.Votes, error)
	PromoteToVoter(ctx context.Context, id string) error
	ReplaceVoter(ctx context.Context, id, with string) (replacement string, err error)
	RemoveServer(ctx context.Context, id string, leaving bool) error
	TransferLeadership(ctx context.Context) error
	WaitingLogTimeUS() uint64
	DecideTimeJump(ctx context.Context, decision wire.JumpDecision) error
}

// State is this node's copy of the replicated state.
type State interface {
	View(func(*state.Reader))
	HashAt(index uint64) (hash, at uint64, ok bool)
	OpenBackup() fsm.Backup
}

// Director is this node's director. It is active only on the leader.
type Director interface {
	Migrate(ctx context.Context, req migrate.Request) (migrate.Report, error)
	ActiveMoves() []migrate.Report
	EndedMoves() []migrate.Report
	Fence(ctx context.Context, worker string, incarnation uint64) error
	PlanRebalance(director.RebalanceOptions) director.Rebalance
	Jobs() []director.JobStatus
	Failovers() []director.Failover
	DetectionStatus() director.Detection
}

// Keys serves the methods for keys and tokens. *keyring.Keyring implements it.
type Keys interface {
	Describe(context.Context) admin.KeyRing
	Rotate(context.Context, admin.KeyRotation) (admin.KeyRing, error)
	CreateOpenToken(context.Context, admin.OpenTokenRequest) (admin.OpenToken, error)
	JoinTokens() []admin.JoinTokenInfo
	CreateJoinToken(context.Context, admin.JoinTokenReq) (admin.JoinTokenResp, error)
	RevokeJoinToken(context.Context, admin.JoinTokenReq) (admin.JoinTokenResp, error)
}

// Access serves the methods for clients and revocations. *server.Access implements it.
type Access interface {
	Clients(context.Context, admin.ClientFilter) (admin.ClientList, error)
	Disconnect(context.Context, admin.DisconnectRequest) (admin.Disconnected, error)
	ReplaceSecret(context.Context, admin.ReplaceSecretRequest) (admin.ReplacedSecret, error)
	Revocations(context.Context, admin.RevocationKey) ([]admin.Revocation, error)
	LiftRevocation(context.Context, admin.RevocationKey) (bool, error)
}

// Local holds the operations that concern only this node.
type Local struct {
	// FetchKeys waits until the node has tried to fetch the keys that verify users, and returns admin.NodeStatus.KeysProblem.
	FetchKeys func() string
	// Ready returns NOT_LEADER, with the reason, until the node has finished starting.
	// Connections and Leave are not called before that.
	Ready       func() error
	Status      func() LocalStatus
	Debug       func(context.Context, struct{}) (admin.Debug, error)
	Served      func() []worker.Served
	Connections func() []rpcnet.Conn
	// Release stops serving a session if State shows that its epoch is over.
	Release func(session string)
	// Leave takes the node out of the cluster, and closes it shortly after it has returned nil.
	Leave func(context.Context) error
}

// Config holds the dependencies of an Operator. All fields are required.
type Config struct {
	ID, Name  string // of this node
	Data      string // its data directory, for temporary files
	ClusterID func() []byte
	Group     Group
	State     State
	// CatchUp returns when State has all entries that were committed before. It fails with
	// UNAVAILABLE if no quorum is reached within a few seconds.
	CatchUp   func(context.Context) error
	Director  Director
	Keys      Keys
	Trust     *trust.Registry
	Levels    Levels
	Access    Access
	Logins    Logins
	Failures  Failures
	Sessions  *nodecall.Caller
	Histories *history.Reader
	Local     Local
	Roster    *roster.Roster
	// UpgradeRules must find no problem before an upgrade is finalized. It may be empty.
	UpgradeRules upgradecheck.Rules
	// Archiver is called only while the node serves.
	Archiver func() FormerBackups
	// Cells and CellStats connect this node to the other cells.
	Cells     *cells.Client
	CellStats func() cells.Stats
	// Members and Alive return the opinion of gossip.
	Members func() []membership.Member
	Alive   func(id string) (alive, known bool)
	// ForgetAfter is how long a node without a vote may be dead before it is removed. Negative: for ever.
	ForgetAfter time.Duration
	// Tuning overrides ForgetAfter. It may be nil.
	Tuning wire.TuningSource
	// OwnTuning is what this node follows where the cluster has set nothing. It is only reported.
	OwnTuning admin.Tuning
	// BackupKeys encrypts the backups that this node writes until the cluster's policy says otherwise. It may be empty.
	BackupKeys backup.PublicKeys
	// CheckBackupTarget fails unless this node can write to the target of a policy.
	CheckBackupTarget func(context.Context, *wire.BackupPolicy) error
	// KeepReserve is resources.KeepReserve for this node.
	KeepReserve func(w io.Writer, dir string) io.Writer
	// HTTP fetches backups from other cells.
	HTTP *peer.HTTPClient
	// Services receives the handlers for the Operators of other nodes.
	Services *peer.Services
	Clock    env.Clock
	Log      *slog.Logger
	// Audit receives the audit log, at level info.
	Audit *slog.Logger
}

// Operator is the http.Handler of the admin API on one node. It is safe for concurrent use.
type Operator struct {
	cfg      Config
	routes   map[string]guardedRoute // by path
	handlers map[string]anyHandler   // by path: the handlers of addRoute, for Viewer
	// cellHandlers holds, by path, the handlers that cover this node's cell.
	cellHandlers map[string]anyHandler
	cells        cellDirectory
	backups      chan struct{} // semaphore
}

// New returns an Operator, and registers its calls in cfg.Services. It starts no goroutine.
func New(cfg Config) *Operator {
	o := &Operator{
		cfg:          cfg,
		routes:       map[string]guardedRoute{},
		handlers:     map[string]anyHandler{},
		cellHandlers: map[string]anyHandler{},
		backups:      make(chan struct{}, backupsMax),
	}
	o.cells = cellDirectory{&o.cfg}
	o.addRoutes()
	o.registerPeerCalls()
	return o
}

func mgmtAddr(w *wire.WorkerRow) string { return w.GetEndpoint().MgmtAddr() }

// proposeOne commits one command. If the log rejects it, the error has the message refused.
func (o *Operator) proposeOne(ctx context.Context, cmd *wire.Command, refused string) error {
	res, err := o.cfg.Group.ProposeWait(ctx, cmd)
	if err != nil {
		return err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return wire.Errorf(code, "%s", refused)
	}
	return nil
}
