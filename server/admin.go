package server

import (
	"context"
	"maps"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/internal/ctxerr"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/server/accessrules"
	"github.com/baton-cluster/baton/server/internal/access"
	"github.com/baton-cluster/baton/server/internal/history"
	"github.com/baton-cluster/baton/server/internal/operator"
	"github.com/baton-cluster/baton/server/upgradecheck"
	"github.com/baton-cluster/baton/store/state"
)

// Migrate moves a session to another node. target is that node's name or id, or
// empty to let the cluster choose.
func (n *Node) Migrate(ctx context.Context, session, target string) (admin.MigrationInfo, error) {
	return ctxerr.Do(ctx, func() (admin.MigrationInfo, error) {
		info, err := n.operator.Migrate(ctx, admin.MigrateRequest{Session: session, To: target, By: "node " + n.cfg.Name})
		return info, admin.NoLeader(err)
	})
}

// openOperator prepares the admin API on the management port.
func (n *Node) openOperator(context.Context) error {
	clients := access.New(access.Config{
		Logins: n.logins,
		Name:   n.cfg.Name, Worker: n.worker, Gate: n.gate, View: n.cluster.FSM().View, Roster: n.roster, Cells: n.cells,
		CatchUp: n.catchUpBriefly, CommitTimeout: leaderTime, Wall: n.wall, Clock: n.cfg.Clock, Log: n.cfg.Log,
	})
	clients.RegisterPeerCalls(n.services)
	n.access = &Access{clients}
	client := peer.NewHTTPClient(n.cfg.Network, n.cfg.Clock, n.identity.PeerClient(rpcnet.ALPNAdmin))
	n.keys.OnLockOut(client.CloseIdle) // other nodes refuse the requests of a connection with this node's former certificate
	n.onClose.add(client.Close)
	n.operator = operator.New(operator.Config{
		ID:                n.id,
		Name:              n.cfg.Name,
		Data:              n.cfg.Data,
		ClusterID:         n.record.ClusterID,
		Group:             n.cluster,
		State:             n.cluster.FSM(),
		CatchUp:           n.catchUpBriefly,
		Director:          n.director,
		Keys:              n.keys,
		Levels:            n.cluster.Levels,
		Archiver:          func() operator.FormerBackups { return n.archiver },
		UpgradeRules:      upgradecheck.BuildRules,
		Access:            n.access,
		Logins:            n.logins,
		Failures:          n.backend,
		Roster:            n.roster,
		Members:           n.members.List,
		Alive:             n.liveness.alive,
		Services:          n.services,
		Clock:             n.cfg.Clock,
		Log:               n.cfg.Log,
		Sessions:          n.backend,
		ForgetAfter:       n.cfg.ReplaceDeadAfter,
		Tuning:            n.tuning(),
		OwnTuning:         n.cfg.ownTuning(),
		Cells:             n.cells,
		CellStats:         n.cellLeader.Stats,
		KeepReserve:       n.keepReserve,
		Trust:             n.trust,
		Audit:             n.cfg.Audit,
		HTTP:              client,
		Histories:         history.NewReader(n.history, n.roster, n.services),
		BackupKeys:        n.cfg.BackupKeys,
		CheckBackupTarget: n.checkBackupTarget,
		Local: operator.Local{
			Ready: n.checkReady, Status: n.localStatus, Debug: n.monitor.DebugBundlePart, Served: n.worker.OwnershipIntervals,
			Connections: func() []rpcnet.Conn { return n.server.ConnList() }, // the user port opens later
			FetchKeys:   n.fetchKeys,
			Leave:       n.leaveAndClose, Release: n.worker.Release,
		},
	})
	n.dashboard = newDashboard(n.operator, n.findAPIToken, n.gate, n.cfg.Log)
	api := peer.NewHTTPServer(n.operator, n.cfg.Log)
	n.afterClose.add(api.Close)
	n.mgmt.Handle(rpcnet.ALPNAdmin, api.Serve)
	n.cluster.WhileLeader(n.operator.RemoveStaleWorkers)
	n.cluster.WhileLeader(n.operator.ForgetDeadNodes)
	return nil
}

// fetchKeys implements operator.Local.FetchKeys. The node must serve.
func (n *Node) fetchKeys() string {
	n.rules.FetchKeys()
	return n.rules.KeysProblem()
}

// checkReady implements operator.Local.Ready.
func (n *Node) checkReady() error {
	if n.serves.Load() {
		return nil
	}
	return wire.Errorf(wire.Code_NOT_LEADER, "%s has no cluster yet: %s", n.cfg.Name, notReadyReason(n.cluster))
}

// localStatus implements operator.Local.Status.
func (n *Node) localStatus() operator.LocalStatus {
	left, _ := n.keeper.LeaseLeft(n.worker.Incarnation())
	l := operator.LocalStatus{Faults: n.Faults(), LeaseUS: left.Microseconds(), ClockUS: n.members.ClockAhead().Microseconds()}
	l.SetAside, l.Storage = datadir.SetAsideDirs(n.cfg.Data), n.storage()
	leaf, authority := n.identity.NotAfter()
	l.CertEnd, l.OtherCertEnds = leaf, map[string]time.Time{admin.CertificateOfAuthority: authority}
	l.LoginRequests = n.meter.RecentLogins()
	l.CallRate = n.history.CallsPerSecond()
	if n.cfg.ExpectedNodes > 0 {
		l.Expected = n.tuning().TargetVoters(n.cfg.ExpectedNodes)
	}
	l.FailedUpgrades = n.worker.FailedUpgrades()
	l.Links = n.localLinks()
	l.Bottlenecks = n.worker.Overloaded()
	l.RedisRefusals = n.redis.recentRefusals(n.wall())
	l.QuotaWait = n.worker.QuotaWait()
	l.TaskQueue = n.worker.SessionsWithWaitingTasks()
	if n.apps != nil {
		l.Apps = n.apps.Stats().Connected
		l.AwaitedApps = n.apps.AwaitedPrefixes()
		l.NewerSessions = n.apps.NewerSessions()
	}
	if n.serves.Load() {
		maps.Copy(l.OtherCertEnds, n.portCertificateEnds())
		l.Backup = n.backupStatus()
		n.cluster.FSM().View(func(st *state.Reader) { l.DifferingSettings = n.cfg.differingSettings(st) })
		l.PlainPorts, l.StrayAudience = n.plainPorts(), n.strayAudience()
		l.Stopping = n.departure.UnderWay()
		l.KeysProblem = n.rules.KeysProblem()
		lacks, sinceStart := n.rules.LacksKeys()
		l.LacksNewKeys = lacks && !sinceStart
		l.IgnoresAuth = n.cfg.Authorize != nil && accessrules.NamesKeys(n.cluster.FSM().AccessRules().Find(wire.RuleAuth).GetValue())
		c := n.server.Stats()
		l.Conns = admin.ConnCounts{
			Open:        n.server.ConnCount(),
			Full:        c.Full,
			Resumed:     c.Resumed,
			ZeroRTT:     c.ZeroRTT,
			Refused:     c.Refused,
			Overflown:   c.Overflown,
			WaitingMost: c.WaitingMost,
			WaitingMax:  c.WaitingMax,
			SpreadUS:    n.reconnectSpread().Listeners.Microseconds(),
			Standbys:    n.worker.Standbys(),
		}
	}
	return l
}

// leaveAndClose implements operator.Local.Leave.
func (n *Node) leaveAndClose(ctx context.Context) error {
	if err := n.Leave(ctx); err != nil {
		return err
	}
	n.spawn(func() {
		_ = env.Sleep(n.ctx, n.cfg.Clock, leaveGrace)
		go func() { _ = n.Close() }()
	})
	return nil
}
