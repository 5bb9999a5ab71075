package operator

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/internal/usage"
	"github.com/baton-cluster/baton/store/state"
)

// LocalStatus holds the figures of a node that come neither from Raft nor from the director.
type LocalStatus struct {
	Faults   []admin.Fault      `json:"faults,omitempty"`
	LeaseUS  int64              `json:"lease_left_us"`
	Conns    admin.ConnCounts   `json:"conns"`
	CertEnd  time.Time          `json:"certificate_end,omitzero"`
	ClockUS  int64              `json:"clock_ahead_us,omitempty"`
	Apps     int                `json:"apps,omitempty"`
	SetAside []string           `json:"set_aside,omitempty"`
	Storage  admin.Storage      `json:"storage"`
	Backup   admin.BackupStatus `json:"backup,omitzero"`
	CallRate float64            `json:"calls_per_s,omitempty"`
	Expected int                `json:"expected_nodes,omitempty"`
	Links    LocalLinks         `json:"links,omitzero"`
	// OtherCertEnds is admin.NodeStatus.OtherCertificates.
	OtherCertEnds map[string]time.Time `json:"other_certificates,omitempty"`
	// LoginRequests has the requests of web sites to the node, of about the last minute.
	LoginRequests meter.Load `json:"login_requests,omitzero"`
	// Bottlenecks lists what was overloaded when the node refused calls in the last ten seconds: log, processors or app.
	Bottlenecks []string `json:"bottlenecks,omitempty"`
	// TaskQueue is the number of the node's sessions in which a due task waits for its turn.
	TaskQueue int `json:"task_queue,omitempty"`
	// QuotaWait describes the latest work that has waited for a quota on the node, within the last minute.
	QuotaWait string `json:"quota_wait,omitempty"`
	// AwaitedApps has the prefixes of the sessions that wait for the first app of their type.
	AwaitedApps []string `json:"awaited_apps,omitempty"`
	// NewerSessions has examples of the sessions whose state version is above that of all connected apps.
	NewerSessions []string `json:"newer_sessions,omitempty"`
	// DifferingSettings, IgnoresAuth, KeysProblem, RedisRefusals and Stopping are those of admin.NodeStatus.
	DifferingSettings []string `json:"differing_settings,omitempty"`
	IgnoresAuth       bool     `json:"ignores_auth,omitempty"`
	KeysProblem       string   `json:"keys_problem,omitempty"`
	RedisRefusals     []string `json:"redis_refusals,omitempty"`
	Stopping          bool     `json:"stopping,omitempty"`
	// PlainPorts and StrayAudience are those of admin.NodeStatus.
	PlainPorts    []string `json:"plain_ports,omitempty"`
	StrayAudience string   `json:"stray_audience,omitempty"`
	// LacksNewKeys is set if the setting auth has changed, and the node has no key of the new issuer.
	LacksNewKeys bool `json:"lacks_new_keys,omitempty"`
	// FailedUpgrades has examples of the sessions whose upgrade to a newer state version fails.
	FailedUpgrades []string `json:"failed_upgrades,omitempty"`
}

// nodeReport is one node's contribution to a Status.
type nodeReport struct {
	LocalStatus
	Applied  uint64      `json:"applied"`
	FsyncP99 int64       `json:"fsync_p99_us"`
	Writes   uint64      `json:"log_writes"`
	Batch    admin.Batch `json:"batch"`
	// TermConflict is cluster.Stats.LastTermConflict.
	TermConflict string `json:"term_conflict,omitempty"`
	// Suspects holds the director's reasons for suspecting workers, by id. Only a leader has any.
	Suspects  map[string]string     `json:"suspects,omitempty"`
	Detection admin.DetectionCounts `json:"detection"`
}

func (o *Operator) localReport(context.Context, struct{}) (nodeReport, error) {
	st, found := o.cfg.Group.Stats(), o.cfg.Director.DetectionStatus()
	r := nodeReport{
		LocalStatus: o.cfg.Local.Status(), Applied: st.Applied, FsyncP99: st.FsyncP99.Microseconds(), Writes: st.LogWrites,
		Batch:    admin.Batch{Entries: st.Entries, Commands: st.Commands},
		Suspects: found.Suspects, Detection: admin.DetectionCounts{FalseAlarms: found.FalseAlarms, Fences: found.Fences},
	}
	r.TermConflict = st.LastTermConflict
	for i, counted := 0, uint64(0); counted < st.BatchSizes.Count(); i++ {
		counted += st.BatchSizes.Counts[i]
		r.Batch.Histogram = append(
			r.Batch.Histogram,
			admin.BatchBucket{Max: uint64(st.BatchSizes.Bound(i)), Entries: st.BatchSizes.Counts[i]},
		)
	}
	return r, nil
}

// Status describes this node's cell. It combines the replicated state with a report from each node.
func (o *Operator) Status(ctx context.Context) admin.Status {
	reports, _ := roster.CallWorkers(ctx, o.cfg.Roster, o.cfg.Roster.Workers(), callReport, struct{}{})
	votes := o.countVotes(ctx)
	leaderID, leaderAddr := o.cfg.Group.Leader()
	stats := o.cfg.Group.Stats()
	servers := o.cfg.Group.Servers()
	voters, reachable, responding := map[string]bool{}, 0, 0
	for _, s := range servers {
		voters[s.ID] = s.Voter
	}
	out := admin.Status{
		ClusterID: hex.EncodeToString(
			o.cfg.ClusterID(),
		),
		Cell:         o.cells.ownName(),
		LeaderAddr:   leaderAddr,
		Term:         stats.Term,
		AppliedIndex: stats.Applied,
	}
	var missingApps map[string][]string
	o.cfg.State.View(func(st *state.Reader) {
		counts, c, logins := st.Counts(), st.Cluster(), usage.CountLogins(st)
		missingApps = st.MissingApps()
		out.FeatureLevel, out.BuildFeatureLevel, out.Epoch = c.GetFeatureLevel(), wire.FeatureLevel, st.Epochs()
		out.Sessions = admin.SessionTotal{
			Total:      counts.Sessions,
			Attached:   counts.Attached,
			Migrating:  counts.Migrating,
			Asleep:     counts.Asleep - logins,
			Logins:     logins,
			Unreadable: st.UnreadableSessions(),
		}
		out.FailedWork, out.DeadLetters = st.FailedWork(), st.CountDeadLetters()
		out.Keys, _ = st.KeyCount()
		out.Sites, out.Tokens = describeSites(st, reports), describeAPITokens(st)
		out.TimeJump = timeJumpOf(st)
		out.ShortOfDisk = st.IsShortOfDisk()
		out.RedisBudget.Used, out.RedisBudget.Limit = st.RedisBudget()
		out.DiskBudget.Used, out.DiskBudget.Limit = st.DiskBudget()
		for _, w := range o.cfg.Roster.WorkersIn(st) {
			l, asked := reports[w.GetId()]
			ns := nodeStatus(w, voters[w.GetId()])
			if ns.DrainedBy != "" { // a fence replaces the worker's reason, but not its drain
				ns.DrainedBy = cmp.Or(st.Job(w.GetJob()).GetBy(), ns.DrainedBy)
			}
			ns.Sessions, ns.Attached = counts.Owned[w.GetId()], counts.OwnedAttached[w.GetId()]
			ns.Reachable, ns.AppliedIndex, ns.FsyncP99US, ns.LogWrites, ns.Batch = asked, l.Applied, l.FsyncP99, l.Writes, l.Batch
			ns.LeaseLeftUS, ns.Apps, ns.SetAside, ns.Storage = l.LeaseUS, l.Apps, l.SetAside, l.Storage
			ns.DifferingSettings, ns.IgnoresAuth = l.DifferingSettings, l.IgnoresAuth
			ns.Stopping, ns.PlainPorts, ns.StrayAudience = l.Stopping, l.PlainPorts, l.StrayAudience
			ns.KeysProblem = l.KeysProblem
			ns.RedisRefusals = l.RedisRefusals
			ns.TaskQueue = l.TaskQueue
			ns.QuotaWait = l.QuotaWait
			ns.Conns, ns.CertificateEnd, ns.ClockAheadUS = l.Conns, l.CertEnd, l.ClockUS
			ns.OtherCertificates = l.OtherCertEnds
			out.Nodes = append(out.Nodes, ns)
		}
	})
	out.Nodes = append(out.Nodes, o.unregisteredNodes(servers)...)
	o.addGossip(out.Nodes)
	suspects := addReports(&out, reports)
	out.Backup = mergeBackupStatus(reports, leaderID)
	out.VotesPending, out.VotesMissing = votes.Pending, votes.Missing
	out.Healthy = leaderID != "" && votes == cluster.Votes{}
	for i := range out.Nodes {
		ns := &out.Nodes[i]
		ns.Cell = out.Cell
		if ns.ID == leaderID {
			out.Leader = ns.Name
		}
		why, suspected := suspects[ns.ID]
		if alive, known := o.cfg.Alive(ns.ID); known && !alive {
			why, suspected = cmp.Or(why, "dead by gossip"), true
		}
		if suspected && ns.State != "fenced" {
			ns.State, ns.Suspicion = "suspect", why
		}
		ns.Faults = nonNil(reports[ns.ID].Faults)
		if isHealthyVoter(ns) {
			reachable++
		}
		if ns.Voter && ns.Reachable {
			responding++
		}
		out.Healthy = out.Healthy && ns.Reachable && (ns.State == "active" || ns.State == "draining") && len(ns.Faults) == 0
	}
	// Raft counts all configured voters, registered or not.
	out.Quorum = len(voterIDs(voters))/2 + 1
	if responding < out.Quorum { // these voters have a fault only because the others are missing
		reachable = responding
	}
	out.FailureTolerance = failureTolerance(reachable, out.Quorum, out.Leader != "")
	out.SurvivesZoneLoss, out.CriticalZones = judgeZones(out.Nodes, out.Quorum)
	for id, r := range reports {
		missingApps[id] = append(missingApps[id], r.AwaitedApps...)
	}
	addAppFaults(&out, missingApps)
	addCallFaults(&out, reports)
	addDiskFaults(&out)
	addTermFaults(&out, reports)
	o.addEnds(&out)
	addLinkFaults(&out, reports)
	o.cfg.State.View(func(st *state.Reader) { out.BrokenLinks = listBrokenLinks(out.Nodes, reports, st.Cells().AnyWorker) })
	out.Healthy = out.Healthy && len(out.BrokenLinks) == 0
	addBackupTrouble(&out, backupPolicy{&o.cfg}.current())
	return out
}

// addReports adds the nodes' counts to st. It returns the suspected workers.
func addReports(st *admin.Status, reports map[string]nodeReport) (suspects map[string]string) {
	suspects = map[string]string{}
	for _, l := range reports {
		maps.Copy(suspects, l.Suspects)
		st.Detection.FalseAlarms += l.Detection.FalseAlarms
		st.Detection.Fences += l.Detection.Fences
		st.CallsPerSecond += l.CallRate
		st.NodesMissing = max(st.NodesMissing, l.Expected-len(st.Nodes))
	}
	return suspects
}

func isHealthyVoter(n *admin.NodeStatus) bool { return n.Voter && n.Reachable && len(n.Faults) == 0 }

// judgeZones returns SurvivesZoneLoss and CriticalZones of admin.Status for the nodes of one cell.
func judgeZones(nodes []admin.NodeStatus, quorum int) (survives bool, critical []string) {
	votes, total := map[string]int{}, 0
	for _, n := range nodes {
		if n.Zone != "" && isHealthyVoter(&n) {
			votes[n.Zone]++
			total++
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(votes)) {
		if total-votes[zone] < quorum {
			critical = append(critical, zone)
		}
	}
	return total > 0 && len(critical) == 0, critical
}

// addAppFaults adds the faults of the nodes that lack apps, given the prefixes by worker id. Such a node still votes.
func addAppFaults(st *admin.Status, missing map[string][]string) {
	st.NodesHealthy = st.Healthy
	for i := range st.Nodes {
		if n := &st.Nodes[i]; len(missing[n.ID]) > 0 {
			st.Healthy, n.Faults = false, append(n.Faults, admin.Fault{Code: admin.FaultNoApp, Message: fmt.Sprintf(
				"no app is connected for the sessions %s (no_app): start the app, and let it reach the web port (--web) of each node",
				wire.Clip(strings.Join(missing[n.ID], "*, ")+"*", 200))})
		}
	}
}

// addCallFaults adds the faults of the nodes that fail calls: they are overloaded, or their sessions do not fit the
// application that was deployed. They are no faults of /readyz, because other nodes would pass the calls to the same owner.
func addCallFaults(st *admin.Status, reports map[string]nodeReport) {
	for i := range st.Nodes {
		n := &st.Nodes[i]
		add := func(code string, subjects []string, format string) {
			if len(subjects) > 0 {
				st.Healthy = false
				n.Faults = append(
					n.Faults,
					admin.Fault{Code: code, Message: fmt.Sprintf(format, wire.Clip(strings.Join(subjects, ", "), 200))},
				)
			}
		}
		r := reports[n.ID]
		if r.LacksNewKeys {
			add(admin.FaultNoKeys, []string{r.KeysProblem}, "it has no keys of the issuer, so logins fail (%s): check the setting auth")
		}
		add(
			admin.FaultStateTooNew,
			r.NewerSessions,
			"the connected apps are too old for sessions such as %s (state_too_new): start an app with their state version, or a higher one",
		)
		add(admin.FaultOverloaded, r.Bottlenecks,
			"calls are refused, because they would wait too long for: %s (overloaded): add capacity there, or send fewer calls")
		add(admin.FaultUpgradeFailed, r.FailedUpgrades,
			"sessions such as %s cannot be migrated to the new state version (upgrade_failed): the node's log has the reason")
	}
}

// addDiskFaults adds the faults of the nodes whose disks are low. They are no faults of /readyz, because such a node must
// get the requests that delete data. A budget that is used up also makes the cell unhealthy.
func addDiskFaults(st *admin.Status) {
	st.Healthy = st.Healthy && !st.DiskBudget.IsUsedUp() && !st.RedisBudget.IsUsedUp()
	for i := range st.Nodes {
		n := &st.Nodes[i]
		if !n.Storage.DiskLow {
			continue
		}
		st.Healthy = false
		n.Faults = append(n.Faults, admin.Fault{Code: admin.FaultDiskLow, Message: fmt.Sprintf(
			"the disk of %s has only %d MB free: enlarge it, or delete sessions or other files", n.Name, n.Storage.DiskFreeBytes/1e6)})
	}
}

// addTermFaults adds the faults of the nodes that have seen two leaders of one term. They are no faults of /readyz, because
// the other nodes are no better off.
func addTermFaults(st *admin.Status, reports map[string]nodeReport) {
	for i := range st.Nodes {
		n := &st.Nodes[i]
		if conflict := reports[n.ID].TermConflict; conflict != "" {
			st.Healthy = false
			n.Faults = append(n.Faults, admin.Fault{Code: admin.FaultTwoLeaders, Message: conflict +
				", so acknowledged writes may be lost: run `baton verify`, and see docs/operations/troubleshooting.md#two-leaders-of-one-term"})
		}
	}
}

// addEnds adds the ends of the operators' certificates, and the faults of the ports whose certificates have ended. These are
// no faults of /readyz, because the node still votes and serves its other ports.
func (o *Operator) addEnds(st *admin.Status) {
	st.OperatorEnds = o.cfg.Trust.OperatorEnds()
	for i := range st.Nodes {
		n := &st.Nodes[i]
		expired := n.ExpiredPorts(o.cfg.Clock.Wall())
		n.Faults = append(n.Faults, expired...)
		st.Healthy = st.Healthy && len(expired) == 0
	}
}

// failureTolerance returns how many more voters may fail, negative if the cluster cannot
// write. healthy counts the reachable voters without a fault. If there is a leader, a quorum
// evidently votes despite any faults.
func failureTolerance(healthy, quorum int, led bool) int {
	if led {
		return max(healthy-quorum, 0)
	}
	return healthy - quorum
}

// countVotes gets the pending and missing votes from the leader. Without a leader both are
// zero.
func (o *Operator) countVotes(ctx context.Context) cluster.Votes {
	ctx, cancel := context.WithTimeout(ctx, 2*roster.CallTimeout)
	defer cancel()
	v, err := o.cfg.Group.RequestVoteCount(ctx)
	if err != nil {
		o.cfg.Log.Debug("the votes cannot be counted", "err", err)
	}
	return v
}

func voterIDs(voters map[string]bool) (ids []string) {
	for id, v := range voters {
		if v {
			ids = append(ids, id)
		}
	}
	return ids
}

func nodeStatus(w *wire.WorkerRow, voter bool) admin.NodeStatus {
	roles := []string{"worker"}
	if voter {
		roles = []string{"server", "worker"}
	}
	ns := admin.NodeStatus{
		Name: w.GetName(), ID: w.GetId(), Incarnation: w.GetIncarnation(), Roles: roles, Voter: voter,
		State: stateName(w.GetState()), Endpoint: endpointOf(w.GetEndpoint()), Version: w.GetVersion(), StateVersion: w.GetStateVersion(),
		AppPrefixes: w.GetApps(), Zone: w.GetZone(),
	}
	if w.GetState() == wire.WorkerState_WORKER_STATE_DRAINING && !w.GetUntilRegister() {
		ns.DrainedBy = cmp.Or(w.GetReason(), "an operator")
	}
	return ns
}

func stateName(s wire.WorkerState) string {
	switch s {
	case wire.WorkerState_WORKER_STATE_ACTIVE:
		return "active"
	case wire.WorkerState_WORKER_STATE_DRAINING:
		return "draining"
	case wire.WorkerState_WORKER_STATE_FENCED:
		return "fenced"
	}
	return "unknown"
}

func endpointOf(e *wire.Endpoint) admin.Endpoint {
	return admin.Endpoint{Host: e.GetHost(), UserPort: int(e.GetUserPort()), MgmtHost: e.ManagementHost(), MgmtPort: int(e.GetMgmtPort())}
}

// addGossip adds this node's view of gossip to the status of each node.
func (o *Operator) addGossip(nodes []admin.NodeStatus) {
	members := o.cfg.Members()
	for i := range nodes {
		n := &nodes[i]
		n.Gossip = "unknown"
		for _, m := range members {
			if m.ID == n.ID {
				n.Gossip = string(m.State)
				n.LastContactUS = max(o.cfg.Clock.Wall().Sub(m.LastSeen).Microseconds(), 0)
			}
		}
	}
}

// nonNil returns an empty list for nil, so that it is encoded as [] and not as null.
func nonNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
