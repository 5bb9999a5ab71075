// Package server runs a node of a Baton cluster inside your program. A [handlers.Mux]
// holds your handlers. Package cli makes a whole program of it. [Open] returns
// the [Node] itself, and [Run] serves until the process receives a signal to stop:
//
//	mux := handlers.NewMux()
//	mux.Handle("add", func(tx *handlers.Tx, item []byte) ([]byte, error) { … })
//	node, err := server.Open(ctx, server.Config{Mux: mux})
//
// Package baton is the client, and package admin operates a cluster.
package server

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"go.opentelemetry.io/otel/trace"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/director"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/env/ownhost"
	"github.com/baton-cluster/baton/internal/env/steady"
	"github.com/baton-cluster/baton/internal/measure/tracing"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/accessrules"
	"github.com/baton-cluster/baton/server/internal/monitor"
	"github.com/baton-cluster/baton/server/internal/operator"
)

// Config configures a Node. A node of a cluster needs Name, Data, PKI, UserAddr,
// MgmtAddr and Join; a cluster of one node sets Expect to 1 instead of Join.
//
// Without PKI and Join the node is embedded: it is a cluster by itself, and all
// fields are optional. It creates its certificates in the directory pki under
// Data, and listens on free loopback ports. Without Data it uses a temporary
// directory, and its sessions end with it. [Node.ClientConfig] connects a client.
type Config struct {
	// Name is the node's name, unique in the cluster; its certificate in PKI is for
	// that name. pki.Issue lists the valid names.
	Name string
	// Data is the node's data directory. It is created if it does not exist.
	Data string
	// PKI is the directory of certificates and keys that `baton pki` creates.
	PKI string
	// UserAddr (UDP) and MgmtAddr (TCP and UDP) are host:port to listen on. Port
	// 0 picks a free one.
	UserAddr, MgmtAddr string
	// HTTPAddr is the host:port that serves health checks, metrics, profiles and
	// the dashboard; empty disables it. Only the dashboard authenticates callers,
	// so use a loopback address, or an address that only operators reach.
	HTTPAddr string
	Redis    Redis // the port for clients of the Redis protocol; closed by default
	// AdvertiseHost is the host at which clients and other nodes reach this node.
	// The default is the host of MgmtAddr or, if that is a wildcard address, the
	// address from which this machine reaches the nodes in Join. AdvertiseUser
	// and AdvertiseMgmt are complete host:port addresses, for nodes behind a port
	// forwarder.
	AdvertiseHost, AdvertiseUser, AdvertiseMgmt string
	// Access gives a new cluster its rules for credentials, web origins and proxies. It has no effect on an
	// existing cluster: [admin.Client.SetLimits] changes the rules.
	Access admin.AccessRules
	// Authorize, if set, decides at this node which clients may open sessions, in place
	// of the cluster's setting auth. [Anyone] allows all.
	//
	// It is called before a session is opened and whenever a client attaches to a
	// session, at the node that the client is connected to, possibly more than
	// once. That includes clients that reconnect automatically after a move or a
	// crash (see [AuthRequest].Previous), but not clients with an open token. An
	// error refuses the client with NOT_AUTHORISED and the error's text, or with
	// the code of a wrapped [Error]. Return [baton.ErrUnavailable] for a
	// temporary failure: the client then retries. ctx ends after a few seconds,
	// or when the client disconnects.
	Authorize func(ctx context.Context, r AuthRequest) (handlers.Identity, error)
	// UserRate limits the work that each user causes at this node, in bytes a second. The anonymous browser clients of
	// one address count as one user. A call counts as its payload and 2 KiB; worker/admission/DESIGN.md has the other
	// amounts. Requests beyond the rate are delayed. Users with [baton.PermitInternal] are exempt, and so are
	// Go clients without an identity.
	// 0: [UserRateDefault]; negative: no limit.
	UserRate int64
	// Web, if set, lets browsers connect to sessions.
	Web *Web
	// Join holds management addresses of other nodes.
	Join []string
	// Expect is the number of empty nodes that form a new cluster together; if it
	// is above 1, they find each other through Join. With 0 this node only joins
	// an existing cluster.
	Expect int
	// Cell is the name of the node's cell: a Raft group with its own nodes, which holds a part of the
	// cluster's sessions. A cluster begins with the cell "first". A further name, of up to 63 lower-case
	// letters, digits and hyphens, forms a new cell in a running cluster once Expect empty nodes have it;
	// later nodes join that cell. Join may name nodes of any cells; for a new cell it must name the other
	// founders and a node of the cluster. A node never changes its cell. Empty: the cell that Data was
	// last used with, or else the first. See docs/operations/cells.md.
	Cell string
	// NonVoter makes this node own sessions without voting in Raft.
	NonVoter bool
	// Quotas, like Access, applies only to a new cluster.
	Quotas Quotas
	// Tuning, like Access, applies only to a new cluster.
	//
	// The fields TargetVoters, ReplaceDeadAfter, NoSpreading, ConfirmedReads, SleepAfter, HandlerTimeout and UserRate of
	// Config apply to this node alone, and only while the cluster has no value.
	Tuning admin.Tuning
	// TargetVoters is the number of voters that this node maintains while it
	// leads; further servers replicate the log as spares. The default is three,
	// or Expect if that is larger.
	TargetVoters int
	// ReplaceDeadAfter is how long a node must be dead before a spare gets its vote, and before
	// the cluster forgets it once it has no vote. A forgotten node joins again when it returns. The
	// leader's value applies. 0: five minutes; negative: never.
	ReplaceDeadAfter time.Duration
	// NoSpreading keeps this node, while it leads, from moving sessions to nodes that have less than
	// their share, such as new and restarted nodes. Set it alike on all nodes.
	NoSpreading bool
	// TuneGC makes the whole process collect garbage, while the node is open, whenever its heap has
	// grown by 15 % or 40 MiB, whichever is more, instead of by 100 %. That takes processor time, and
	// keeps the memory near what is in use. While the process is idle and its heap holds at most 32 MiB, it
	// also collects after each 2 MiB, and returns the free memory to the system. TuneGC has no effect if the
	// environment sets GOGC or GOMEMLIMIT, or the program has called debug.SetGCPercent or
	// debug.SetMemoryLimit. Package cli sets it.
	TuneGC bool
	// TrustClocks makes the cluster believe the machines' clocks about how long it was down. After an outage, the cluster
	// advances its own time, by which sessions expire, by the length of the outage. Without TrustClocks, a cluster that seems
	// to have been down for very long, or whose clocks step far ahead, first waits for an operator to run `baton time-jump`.
	// TrustClocks is always set for an embedded node.
	TrustClocks bool
	// ConfirmedReads makes this node confirm every query with a majority of the
	// voters, instead of answering under its lease. Leases assume that clock
	// drift is bounded and that the boot-time clock never stops. Set it on every
	// node if a hypervisor may suspend, migrate or clone machines without their
	// noticing.
	ConfirmedReads bool
	// Zone names the machines that may fail together with this one. Votes are spread over the
	// zones, and a session's successor is in another zone than its owner.
	Zone string
	// ExpectedNodes is how many nodes this node's cell should have at least. It is only reported,
	// in admin.Status.NodesMissing. Unless it is 0, the setting target-voters overrides it.
	ExpectedNodes int
	// Capacity is the node's relative weight when sessions are placed; 0 counts as 1.
	Capacity uint64
	// Placement is the policy by which this node, while it leads, chooses owners
	// for sessions: bounded_load (default), least_loaded or zone_spread.
	Placement string
	// ConfirmMove, if set, is called before a session moves off or onto this
	// node, on any goroutine. If it does not return within a second, the move is
	// deferred. It is not called for an emergency move or after a crash.
	ConfirmMove func(ctx context.Context, m MoveOffer) Confirmation
	tail        *monitor.LogTail // the latest log records
	// HoldNotice, if set, is called with this node's [DeathNotice]: the message that tells the other nodes that this node's
	// process has ended. It is called again whenever the message or its recipients change. The notice must be sent when the
	// process has ended, and never before. By default the process's supervisor keeps and sends the notice; see [Supervise].
	HoldNotice func(DeathNotice)
	// BeforeApply, if set, is called before this node applies a log entry. A simulation sleeps in it, so that a replica lags.
	BeforeApply func()
	// Profile selects the timeouts of Raft and gossip: local, lan (default) or
	// wan.
	Profile string
	// Lease is how long a worker may serve reads from memory after a majority has
	// renewed its lease. A failover waits for the lease to expire. The range is
	// 200 ms to 5 s; the default is 250 ms in profile lan, 1 s in local and 3 s in wan. It applies to the
	// whole cluster: a new cluster gets the value of its first leader, and from then on only
	// admin.Client.SetLimits changes it.
	Lease time.Duration
	// RedisBudget bounds the total size of the Redis keys, which every node holds in memory,
	// in bytes. Like Lease, it applies to the whole cluster. A new cluster gets a quarter of the
	// MemoryLimit of its first leader.
	RedisBudget uint64
	// DiskBudget is like RedisBudget, but also counts all sessions. A new cluster gets a quarter of
	// the disk of its first leader.
	DiskBudget uint64
	// MemoryLimit is the memory that the node may count on, in bytes. The size of its cache, and what its clients may
	// make it hold, follow from it. 0: that of the machine or, if it is less, of the container. Only Linux reports them.
	MemoryLimit uint64
	// SleepAfter is how long a session of this node is idle before it sleeps. It then has no owner and takes no memory,
	// until a client, a call, a message or an alarm wakes it. A session with live state stays awake; see [handlers.HandleLiveState].
	// 0: a minute; negative: never.
	SleepAfter time.Duration
	// Backups, if set, gives the cluster a continuous backup. It is ignored if the cluster's backup policy already has a
	// target, or was set by an operator.
	Backups *Backups
	// AllowPlaintext lets the web port and the Redis port serve other machines without TLS. For the web port, the setting
	// trusted-proxies does that too.
	AllowPlaintext bool
	// BackupKeys, if set, makes all nodes encrypt every backup, continuous or requested, unless the cluster's policy has
	// keys or was set by an operator. They come from backup.ParsePublicKeys; at most 8.
	BackupKeys backup.PublicKeys
	// OpenBucket returns the target for a backup policy that names neither a directory nor Backups.To. It sends no request.
	// Use s3.Open of the package backup/s3. nil: this node cannot write to such a target.
	OpenBucket func(location, endpoint string) (backup.Target, error)
	// Mux holds the application's handlers. The default is KV().
	Mux *handlers.Mux
	// HandlerTimeout bounds each run of a handler, query or hook with a transaction, but not
	// tasks. At the limit the handler's context ends, and its result is discarded. Its
	// session waits until it returns. 0: 10 s; negative: no limit.
	HandlerTimeout time.Duration
	// TaskGrace is how long after its beginning Shutdown waits for this node's tasks. Their sessions
	// move at once. Leave and the removal of a cell wait as long, from when the sessions have moved.
	// 0: 90 s, which fits a stop timeout of 120 s; negative: not at all.
	TaskGrace time.Duration
	// TracerProvider, if set, gets an OpenTelemetry span for each run of a handler, its commit, and
	// each attempt of a task. The contexts of handlers and tasks have their span.
	TracerProvider trace.TracerProvider
	// Version is the program's version, which `baton status` shows.
	Version string
	// Log receives the node's log; nil stands for slog.Default(). If its handler blocks, the
	// node drops records instead of waiting.
	Log *slog.Logger
	// Audit receives the audit log at level info: the admin calls to this node that change
	// something, read users' data, or are refused. A call waits for its records. Nil means Log.
	Audit *slog.Logger
	// Network and Clock default to the operating system's.
	Network baton.Network
	Clock   baton.Clock
	// Disk replaces the files under Data.
	Disk Disk
}

// The defaults of Config.SleepAfter, Config.HandlerTimeout and Config.TaskGrace.
const (
	SleepAfterDefault     = time.Minute
	HandlerTimeoutDefault = 10 * time.Second
	TaskGraceDefault      = 90 * time.Second
)

// Disk opens a node's Raft storage. Tests replace the default with storage that fails or hangs.
type Disk interface {
	// Open opens or creates the stores under dir. The closer closes all of them.
	Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error)
}

// nameBytesMax bounds a node's name, as pki and membership do.
const nameBytesMax = 63

// Check returns an error that lists the invalid fields of a node that is not embedded. It reads no file, and starts nothing.
func (c Config) Check() error {
	_, err := c.check()
	return err
}

// check returns a copy of c with defaults filled in, or an error that lists all
// invalid fields.
func (c Config) check() (Config, error) {
	var faults []string
	need := func(ok bool, fault string) {
		if !ok {
			faults = append(faults, fault)
		}
	}
	need(c.Name != "" && len(c.Name) <= nameBytesMax, fmt.Sprintf("Name must have 1 to %d bytes", nameBytesMax))
	need(c.Data != "", "Data must name a directory")
	need(c.PKI != "", "PKI must name the directory that `baton pki init` made")
	need(env.IsHostPort(c.UserAddr), "UserAddr must be host:port")
	need(env.IsHostPort(c.MgmtAddr), "MgmtAddr must be host:port")
	need(c.HTTPAddr == "" || env.IsHostPort(c.HTTPAddr), "HTTPAddr must be host:port")
	c.Redis.check(need)
	need(c.AdvertiseUser == "" || env.IsHostPort(c.AdvertiseUser), "AdvertiseUser must be host:port")
	need(c.AdvertiseMgmt == "" || env.IsHostPort(c.AdvertiseMgmt), "AdvertiseMgmt must be host:port")
	need(c.Expect > 0 || len(c.Join) > 0, "Expect or Join is needed: to form a cluster, or to find one")
	need(c.Expect <= 1 || len(c.Join) > 0, "Expect above 1 needs Join")
	need(
		c.Cell == "" || wire.CheckCellName(c.Cell) == nil,
		"Cell must have up to 63 lower-case letters, digits and hyphens, and begin with no hyphen",
	)
	need(c.Cell == "" || c.Cell == wire.FirstCellName || len(c.Join) > 0, "Cell needs Join: a further cell forms in a running cluster")
	need(c.TargetVoters >= 0, "TargetVoters must not be negative")
	need(c.Expect >= 0, "Expect must not be negative")
	need(c.Lease == 0 || c.Lease >= lease.TMin && c.Lease <= lease.TMax, fmt.Sprintf("Lease must be %v to %v", lease.TMin, lease.TMax))
	_, policyErr := director.ParsePolicy(c.Placement)
	need(policyErr == nil, "Placement must be bounded_load, least_loaded or zone_spread")
	need(c.Web == nil || (c.Web.CertFile == "") == (c.Web.KeyFile == ""), "Web needs both CertFile and KeyFile, or neither")
	need(c.Web == nil || c.Web.AdvertiseURL == "" || isWebURL(c.Web.AdvertiseURL),
		"Web.AdvertiseURL (--advertise-web-url) must be a URL of up to 256 bytes without a query, such as https://node-1.example.com")
	need(c.Backups == nil || c.Backups.Check() == nil, "Backups needs To, and values within their bounds: see Backups.Check")
	_, hasTexts := c.BackupKeys.Texts()
	need(hasTexts && len(c.BackupKeys) <= wire.BackupKeysMax, "BackupKeys must be at most 8 keys from backup.ParsePublicKeys")
	if err := operator.TuningRow(c.Tuning).Check(); err != nil {
		faults = append(faults, wire.AsError(err).Message)
	}
	var err error
	if c.Access, err = accessrules.Check(c.Access); err != nil {
		faults = append(faults, wire.AsError(err).Message)
	}
	for _, a := range c.Join {
		need(env.IsHostPort(a), "Join holds "+strconv.Quote(a)+", which is not host:port")
	}
	if len(faults) > 0 {
		return c, wire.Errorf(wire.Code_BAD_REQUEST, "the node's configuration is wrong: %s", strings.Join(faults, "; "))
	}
	c.setDefaults()
	return c, nil
}

func (c *Config) setDefaults() {
	if c.Mux == nil {
		c.Mux = handlers.KV()
	}
	c.HandlerTimeout = max(cmp.Or(c.HandlerTimeout, HandlerTimeoutDefault), 0)
	c.MemoryLimit = cmp.Or(c.MemoryLimit, env.MemoryLimit())
	c.SleepAfter = cmp.Or(c.SleepAfter, SleepAfterDefault)
	c.TaskGrace = cmp.Or(c.TaskGrace, TaskGraceDefault)
	c.ReplaceDeadAfter = cmp.Or(c.ReplaceDeadAfter, cluster.ReplaceAfterDefault)
	if c.UserRate == 0 {
		c.UserRate = UserRateDefault
	}
	if c.Log == nil {
		c.Log = slog.Default()
	}
	c.ConfirmedReads = c.ConfirmedReads || runtime.GOOS != "linux" // only there does a lease run out while the machine sleeps
	c.tail = &monitor.LogTail{}
	c.Log = slog.New(slog.NewMultiHandler(slog.NewTextHandler(c.tail, nil), steady.Handler(c.Log.Handler()))).With("node", c.Name)
	if c.Audit == nil {
		c.Audit = c.Log
	} else {
		c.Audit = c.Audit.With("node", c.Name)
	}
	if c.Network == nil {
		c.Network = env.OSNetwork{LocalIP: localIP(c.MgmtAddr)}
	}
	if c.Clock == nil {
		c.Clock = env.OSClock{}
	}
	if c.Disk == nil {
		c.Disk = raftlog.WALDisk{}
	}
	if c.AdvertiseHost == "" {
		c.AdvertiseHost, _, _ = net.SplitHostPort(c.MgmtAddr)
		if listensOnAll(c.MgmtAddr) {
			c.AdvertiseHost = cmp.Or(ownhost.Choose(ownhost.Hints{Join: c.Join}).Host, ownhost.Loopback)
		}
	}
	if c.Version == "" {
		c.Version = "dev"
	}
}

// localIP returns the IP address in the listen address addr, or nil for a name
// or a wildcard. The node dials from it, so that peers can tell which node
// connects.
func localIP(addr string) net.IP {
	host, _, _ := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	if ip == nil || ip.IsUnspecified() {
		return nil
	}
	return ip
}

func listensOnAll(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return ip != nil && ip.IsUnspecified()
}

// tracer returns nil if requests are not traced.
func (c *Config) tracer() trace.Tracer {
	if c.TracerProvider == nil {
		return nil
	}
	return c.TracerProvider.Tracer(tracing.Scope)
}
