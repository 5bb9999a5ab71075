package monitor

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/connlimit"
	"github.com/baton-cluster/baton/server/internal/usage"
	"github.com/baton-cluster/baton/store/state"
)

// collector reads the node's own counters when it is scraped, so metrics cost nothing in
// between.
type collector struct{ m *Monitor }

// allMetrics holds the results of newMetricDesc. A metric that Describe left out would fail the whole scrape.
var allMetrics []*prometheus.Desc

// newMetricDesc declares a metric of the collector. Call it only to initialize a variable of the package.
func newMetricDesc(name, help string, labels ...string) *prometheus.Desc {
	desc := prometheus.NewDesc("baton_"+name, help, labels, nil)
	allMetrics = append(allMetrics, desc)
	return desc
}

var (
	metricReady  = newMetricDesc("ready", "1 while the node is ready, else 0.")
	metricFault  = newMetricDesc("fault", "1 for each reason why the node is not ready.", "code")
	metricLeader = newMetricDesc("raft_leader", "1 while this node leads.")
	metricVoters = newMetricDesc(
		"raft_voters",
		"Voters by state: alive or lost according to gossip, or missing if no server has the vote.",
		"state",
	)
	metricTerm       = newMetricDesc("raft_term", "Raft's term.")
	metricTwoLeaders = newMetricDesc("raft_terms_with_two_leaders_total", "Terms in which this node has seen two leaders. Must stay 0.")
	metricCommit     = newMetricDesc("raft_commit_index", "Index of the last entry that is known to be committed.")
	metricApplied    = newMetricDesc("raft_applied_index", "Index of the last entry that was applied.")
	metricLast       = newMetricDesc("raft_last_index", "Index of the last entry in the log.")
	metricContact    = newMetricDesc("raft_last_contact_seconds", "Time since the last contact with the leader; 0 on the leader.")
	metricWrites     = newMetricDesc("log_writes_total", "Synced writes to the log.")
	metricBytes      = newMetricDesc("log_bytes_total", "Bytes appended to the log.")
	metricFsync      = newMetricDesc("log_write_seconds", "How long synced writes to the log took.")
	metricCommitTime = newMetricDesc(
		"commit_seconds",
		"How long this node's commands took to be on the disks of a majority, their wait in the queue included.",
	)
	metricEntries    = newMetricDesc("log_entries_total", "Entries that this node put into the log as leader.")
	metricCommands   = newMetricDesc("log_commands_total", "Commands in the entries that this node put into the log as leader.")
	metricPending    = newMetricDesc("commands_pending", "Commands that are queued for the log or wait for their result.")
	metricSessions   = newMetricDesc("sessions", "Sessions in the cluster, as this node has applied it.", "state")
	metricUnreadable = newMetricDesc(
		"sessions_unreadable",
		"Sessions without an owner because no active node can read their state version, as this node has applied it.",
	)
	metricOwned    = newMetricDesc("sessions_owned", "Sessions that this node owns.")
	metricToSpread = newMetricDesc(
		"sessions_to_spread",
		"Sessions that the nodes with much less than their share lack. Only a leader that spreads sessions reports more than 0.",
	)
	metricKeys       = newMetricDesc("keys", "Keys of the Redis protocol in the cluster, as this node has applied it.")
	metricBudget     = newMetricDesc("redis_budget_bytes", "Bytes of the Redis keys, and their limit.", "what")
	metricDiskBudget = newMetricDesc(
		"disk_budget_bytes",
		"Bytes of all sessions, their items and the Redis keys, and their limit.",
		"what",
	)
	metricDisk      = newMetricDesc("disk_free_bytes", "Free space on the file system of the data directory.")
	metricMemory    = newMetricDesc("memory_limit_bytes", "Memory of the machine, or of the container or service if that is less.")
	metricResponses = newMetricDesc("responses_total", "Responses of this node to calls and queries, by error code.", "code")
	metricKeyQuota  = newMetricDesc(
		"key_quota_bytes",
		"Bytes that the Redis keys with a prefix hold together, and their limit. Only prefixes with a limit have it.",
		"prefix",
		"what",
	)
	metricLease     = newMetricDesc("lease_left_seconds", "How long the worker's lease still lasts, 0 without one.")
	metricHandshake = newMetricDesc("user_handshakes_total", "Connections of clients, by kind of handshake.", "kind")
	metricConns     = newMetricDesc("user_connections", "Connections of clients now.")
	metricRefused   = newMetricDesc("user_refused_total", "Connections of clients that were refused by a limit.", "by")
	metricCallers   = newMetricDesc(
		"callers",
		"Callers that have a request, a stream or a connection at this node, by kind: token, user, or the address of anonymous clients.",
		"kind",
	)
	metricCallerRefusals = newMetricDesc(
		"caller_refusals_total",
		"Requests that this node refused because their caller had used up its share, by kind of caller.",
		"kind",
	)
	metricClientMemory = newMetricDesc(
		"client_memory_bytes",
		"Estimated memory of unauthenticated clients, of users with their sessions, and of sessions without clients, and its limit.",
		"pool",
		"what",
	)
	metricClientsShed = newMetricDesc(
		"clients_shed_total",
		"Connections, streams, requests and activations that were refused or ended because their pool of memory was full.",
		"pool",
	)
	metricUserPaced = newMetricDesc(
		"user_paced_seconds_total",
		"How long requests of clients were delayed because their user was over the rate limit.",
	)
	metricRevoked = newMetricDesc("revocations", "Revocations in the cluster, as this node has applied it.")
	metricAlarms  = newMetricDesc("false_alarms_total", "Suspicions of this node's director that proved wrong.")
	metricFences  = newMetricDesc("fences_total", "Fences of this node's director.")
	metricClock   = newMetricDesc(
		"clock_ahead_seconds",
		"How far this node's clock is ahead of those of most nodes; negative: behind. 0 for less than two seconds.",
	)
	metricTimeJump = newMetricDesc(
		"time_jump_seconds",
		"Jumps of log time after outages: all that were applied, and the jump that waits for an operator.",
		"state",
	)
	metricSetAside = newMetricDesc(
		"damaged_directories",
		"Directories in which this node has set damaged files aside, and which an operator has not deleted yet.",
	)
)

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range allMetrics {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	m, to := c.m, sink(ch)
	m.collectBuild(to)
	faults := m.Faults()
	to.gauge(metricReady, asFloat(len(faults) == 0))
	for _, f := range faults {
		to.gauge(metricFault, 1, f.Code)
	}
	leaf, authority := m.cfg.CertificateEnds()
	to.gauge(metricCert, float64(leaf.Unix()), admin.CertificateOfNode)
	to.gauge(metricCert, float64(authority.Unix()), admin.CertificateOfAuthority)
	if free, err := raftlog.FreeBytes(m.cfg.Data); err == nil {
		to.gauge(metricDisk, float64(free))
	}
	to.gauge(metricSetAside, float64(len(datadir.SetAsideDirs(m.cfg.Data))))
	if m.cfg.MemoryLimit > 0 {
		to.gauge(metricMemory, float64(m.cfg.MemoryLimit))
	}
	if m.cfg.PendingJumpUS != nil {
		to.gauge(metricTimeJump, float64(m.cfg.PendingJumpUS())/1e6, "pending")
	}
	src := m.cfg.Sources()
	if src == nil {
		to.gauge(metricLeader, 0) // an alert sums this metric over all nodes
		return                    // the node is starting
	}
	to.gauge(metricClock, src.Gossip.ClockAhead().Seconds())
	src.collectEnds(to, m.cfg.Clock.Wall())
	src.collectRaft(to)
	src.View(func(s *state.Reader) { collectState(to, s, m.cfg.ID) })
	src.collectClients(to)
	src.collectApplication(to)
	src.collectHTTP(to)
	src.collectApps(to)
	to.gauge(metricToSpread, float64(src.Shortfall()))
	src.collectMethods(to)
	src.collectReplication(to)
	src.collectLinks(to)
	src.collectGateways(to)
	src.collectRedis(to)
	src.collectBackups(to)
	src.collectCells(to)
	src.collectDatabase(to)
	found := src.Detection()
	to.counter(metricAlarms, uint64(found.FalseAlarms))
	to.counter(metricFences, uint64(found.Fences))
}

// sink receives the metrics of one scrape.
type sink chan<- prometheus.Metric

func (to sink) gauge(d *prometheus.Desc, v float64, labels ...string) {
	to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
}

func (to sink) counter(d *prometheus.Desc, v uint64, labels ...string) {
	to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), labels...)
}

func (src *Sources) collectRaft(to sink) {
	st := src.Group.Stats()
	to.gauge(metricLeader, asFloat(st.State == "leader"))
	alive, lost := src.countVoters()
	to.gauge(metricVoters, float64(alive), "alive")
	to.gauge(metricVoters, float64(lost), "lost")
	to.gauge(metricVoters, float64(src.Group.VotersMissing()), "missing")
	to.gauge(metricTerm, float64(st.Term))
	to.counter(metricTwoLeaders, st.TermConflicts)
	to.gauge(metricCommit, float64(st.Commit))
	to.gauge(metricApplied, float64(st.Applied))
	to.gauge(metricLast, float64(st.Last))
	if st.LastContact >= 0 {
		to.gauge(metricContact, st.LastContact.Seconds())
	}
	to.counter(metricWrites, st.LogWrites)
	to.counter(metricBytes, st.LogBytes)
	to.distribution(metricFsync, st.WriteTimes)
	to.distribution(metricCommitTime, st.CommitTimes)
	to.counter(metricEntries, st.Entries)
	to.counter(metricCommands, st.Commands)
	to.gauge(metricPending, float64(st.Pending))
}

func collectState(to sink, s *state.Reader, self string) {
	counts := s.Counts()
	bytesUsed, bytesLimit := s.RedisBudget()
	diskUsed, diskLimit := s.DiskBudget()
	keys, _ := s.KeyCount()
	to.gauge(metricSessions, float64(counts.Attached), "attached")
	to.gauge(metricSessions, float64(counts.Sessions-counts.Attached-counts.Asleep), "detached")
	logins := usage.CountLogins(s)
	to.gauge(metricSessions, float64(counts.Asleep-logins), "asleep")
	to.gauge(metricSessions, float64(logins), "login")
	to.gauge(metricUnreadable, float64(s.UnreadableSessions()))
	to.gauge(metricOwned, float64(counts.Owned[self]))
	to.gauge(metricKeys, float64(keys))
	to.gauge(metricTimeJump, float64(s.JumpedUS())/1e6, "applied")
	to.gauge(metricRevoked, float64(s.RevocationCount()))
	to.gauge(metricBudget, float64(bytesUsed), "used")
	to.gauge(metricBudget, float64(bytesLimit), "limit")
	to.gauge(metricDiskBudget, float64(diskUsed), "used")
	to.gauge(metricDiskBudget, float64(diskLimit), "limit")
	collectSites(to, s)
	for _, t := range s.APITokens() {
		collectTokenQuota(to, s, t)
	}
	quotas, used := s.KeyQuotas()
	for i, q := range quotas {
		to.gauge(metricKeyQuota, float64(used[i]), q.GetPrefix(), "used")
		to.gauge(metricKeyQuota, float64(q.GetBytes()), q.GetPrefix(), "limit")
	}
}

func (src *Sources) collectClients(to sink) {
	left, _ := src.LeaseLeft(src.Worker.Incarnation())
	to.gauge(metricLease, left.Seconds())
	conns := src.UserPort.Stats()
	to.counter(metricHandshake, conns.Full, "full")
	to.counter(metricHandshake, conns.Resumed, "resumed")
	to.counter(metricHandshake, conns.ZeroRTT, "0rtt")
	to.gauge(metricConns, float64(conns.Open))
	to.counter(metricRefused, conns.Refused, "limit")
	to.counter(metricRefused, conns.Overflown, "queue")
	unauthenticated, users := src.ClientMemory.Stats()
	sessions := src.ClientMemory.SessionStats()
	for name, pool := range map[string]connlimit.PoolStats{"unauthenticated": unauthenticated, "users": users, "sessions": sessions} {
		to.gauge(metricClientMemory, float64(pool.Bytes), name, "used")
		to.gauge(metricClientMemory, float64(pool.BytesMax), name, "limit")
		to.counter(metricClientsShed, pool.Shed, name)
	}
	callers := src.Callers()
	to.counter(metricUserPaced, uint64(callers.Delayed/time.Second))
	for kind := wire.CallerToken; kind < wire.CallerKinds; kind++ {
		to.gauge(metricCallers, float64(callers.Active[kind]), kind.String())
		to.counter(metricCallerRefusals, callers.Refusals[kind], kind.String())
	}
	outcomes := src.Worker.Outcomes()
	for _, code := range []wire.Code{wire.Code_OK, wire.Code_HANDLER_PANIC} {
		outcomes[code] += 0 // Prometheus detects an increase only in a series that existed before
	}
	for code, count := range outcomes {
		to.counter(metricResponses, count, code.Label())
	}
}

// countVoters returns how many voters gossip reports as alive, and how many it does not.
func (src *Sources) countVoters() (alive, lost int) {
	for _, s := range src.Group.Servers() {
		switch seen, _ := src.Gossip.Alive(s.ID); {
		case !s.Voter:
		case seen:
			alive++
		default:
			lost++
		}
	}
	return alive, lost
}

func asFloat(v bool) float64 {
	if v {
		return 1
	}
	return 0
}
