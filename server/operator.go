package server

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/migrate"
	"github.com/baton-cluster/baton/store"
)

// The admin API on a node: bodies are JSON. What needs the leader is forwarded
// to it, so that an operator may ask any node.

type adminMethod func(ctx context.Context, body []byte) ([]byte, error)

// forwardTime bounds a forwarded call that came without a deadline, and
// gatherTime what a node waits for each of the others.
const (
	forwardTime = 10 * time.Minute
	// leaderTime is how long a call waits for a leader, some elections,
	// and leaderPoll how often it looks.
	leaderTime = 5 * time.Second
	leaderPoll = 50 * time.Millisecond
	gatherTime = time.Second
	// fenceTime bounds an operator's fence: the longest lease, the longest wait
	// after a change of the voters, and some.
	fenceTime = 15 * time.Second
)

func (n *Node) serveAdmin(s *peer.Services) {
	any := map[string]adminMethod{
		"status":   method(func(ctx context.Context, _ struct{}) (admin.Status, error) { return n.status(ctx), nil }),
		"members":  method(func(_ context.Context, _ struct{}) ([]admin.Member, error) { return n.memberList(), nil }),
		"sessions": method(func(_ context.Context, f admin.SessionFilter) ([]admin.SessionInfo, error) { return n.listSessions(f) }),
		"session": method(func(ctx context.Context, r admin.SessionRef) (admin.SessionInfo, error) {
			return n.showSession(ctx, r.ID)
		}),
		"explain": method(func(ctx context.Context, r admin.SessionRef) (admin.Explanation, error) { return n.explain(ctx, r.ID) }),
		"verify":  method(func(ctx context.Context, _ struct{}) (admin.Verdict, error) { return n.verify(ctx) }),
		"servings": method(func(ctx context.Context, _ struct{}) ([]admin.OwnershipInterval, error) {
			all, _ := n.gatherIntervals(ctx)
			return all, nil
		}),
		"session-read": method(n.readSession),
		"clients": method(func(ctx context.Context, f admin.ClientFilter) (admin.ClientList, error) {
			return n.access.Clients(ctx, f)
		}),
		"disconnect": method(func(ctx context.Context, r admin.DisconnectRequest) (admin.Disconnected, error) {
			return n.access.Disconnect(ctx, r)
		}),
		"replace-secret": method(func(ctx context.Context, r admin.ReplaceSecretRequest) (admin.ReplacedSecret, error) {
			return n.access.ReplaceSecret(ctx, r)
		}),
		"revocations": method(func(ctx context.Context, k admin.RevocationKey) ([]admin.Revocation, error) {
			return n.access.Revocations(ctx, k)
		}),
		"lift-revocation": method(func(ctx context.Context, k admin.RevocationKey) (bool, error) { return n.access.LiftRevocation(ctx, k) }),
		"limits":          method(n.limits),
		"keys":            method(func(ctx context.Context, _ struct{}) (admin.KeyRing, error) { return n.keys.Describe(ctx), nil }),
		"web-hashes":      method(func(context.Context, struct{}) (admin.WebHashes, error) { return n.webHashes() }),
		"undrain":         method(n.setActive),
		"abort":           method(n.abortMigration),
		"kill":            method(n.killByName),
		"leave":           method(n.leaveByName),
		"unowned":         method(n.listUnowned),
		"conns":           method(n.listConnections),
		"regroup":         method(n.migrateConnection),
		"backup":          method(n.backups.open),
		"backup-part":     n.backups.part,
	}
	for name, fn := range any {
		registerAdmin(s, name, n.whenReady(fn))
	}
	registerAdmin(s, "debug", method(n.monitor.Debug)) // a node that does not serve yet is of interest, too
	for name := range n.leaderMethods() {
		registerAdmin(s, name, n.whenReady(n.forward(name)))
	}
}

// leaderMethods are answered by the leader alone.
func (n *Node) leaderMethods() map[string]adminMethod {
	return map[string]adminMethod{
		"migrate":         method(n.migrateByName),
		"migrations":      method(n.listMigrations),
		"failovers":       method(n.listFailovers),
		"transfer-leader": method(n.transferLeader),
		"raft-promote":    method(n.promote),
		"raft-replace":    method(n.replace),
		"raft-remove":     method(n.removeServer),
		"drain":           method(n.startDrain),
		"fence":           method(n.fenceByName),
		"rebalance":       method(n.rebalance),
		"jobs":            method(n.listJobs),
		"job-update":      method(n.updateJob),
		"session-close":   method(n.closeSession),
		"set-limits":      method(n.setLimits),
		"keys-rotate":     method(func(ctx context.Context, r admin.KeyRotation) (admin.KeyRing, error) { return n.keys.Rotate(ctx, r) }),

		"open-token": method(func(ctx context.Context, r admin.OpenTokenRequest) (admin.OpenToken, error) {
			return n.keys.CreateOpenToken(ctx, r)
		}),
		"join-token-create": method(n.keys.CreateJoinToken),
		"join-token-revoke": method(n.keys.RevokeJoinToken),
		"join-tokens":       method(func(context.Context, struct{}) ([]admin.JoinTokenInfo, error) { return n.keys.JoinTokens(), nil }),
	}
}

func registerAdmin(s *peer.Services, name string, fn adminMethod) {
	peer.RegisterRaw(s, name, func(ctx context.Context, _ peer.Caller, body []byte) ([]byte, error) { return fn(ctx, body) })
}

// method decodes the body, calls fn and encodes its answer.
func method[Req, Resp any](fn func(context.Context, Req) (Resp, error)) adminMethod {
	return func(ctx context.Context, body []byte) ([]byte, error) {
		var req Req
		if len(body) > 0 {
			if err := json.Unmarshal(body, &req); err != nil {
				return nil, wire.Errorf(wire.Code_BAD_REQUEST, "the request cannot be read: %v", err)
			}
		}
		resp, err := fn(ctx, req)
		if err != nil {
			return nil, err
		}
		return marshal(resp)
	}
}

func marshal(v any) ([]byte, error) {
	b, err := json.Marshal(v)
	if err != nil {
		return nil, wire.Errorf(wire.Code_INTERNAL, "the answer cannot be encoded: %v", err)
	}
	return b, nil
}

// whenReady refuses calls that come before the node's parts are up.
func (n *Node) whenReady(fn adminMethod) adminMethod {
	return func(ctx context.Context, body []byte) ([]byte, error) {
		if !n.serves.Load() {
			return nil, n.noClusterYet()
		}
		return fn(ctx, body)
	}
}

// noClusterYet returns the answer to operators of a node that is starting: what it waits for.
func (n *Node) noClusterYet() error {
	return wire.Errorf(wire.Code_NOT_LEADER, "%s has no cluster yet: %s", n.cfg.Name, awaited(n.cluster))
}

// awaited returns what a node waits for before it is ready, without an error's code.
func awaited(c *cluster.Cluster) string {
	why := c.Awaits()
	if e := (*wire.Error)(nil); errors.As(why, &e) {
		return e.Message
	}
	return why.Error()
}

// forward brings a call to the leader, this node or another. During an election it
// waits for its end, as nothing has been done so far; at most leaderTime. NOT_LEADER: there
// is none.
func (n *Node) forward(name string) adminMethod {
	local := n.leaderMethods()[name]
	return func(ctx context.Context, body []byte) ([]byte, error) {
		if _, bounded := ctx.Deadline(); !bounded {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, forwardTime)
			defer cancel()
		}
		for until := n.cfg.Clock.Now() + leaderTime; ; {
			out, err := n.atLeader(ctx, name, local, body)
			if wire.CodeOf(err) != wire.Code_NOT_LEADER {
				return out, err
			}
			if n.cfg.Clock.Now() >= until || env.Sleep(ctx, n.cfg.Clock, leaderPoll) != nil {
				return nil, wire.Errorf(wire.Code_NOT_LEADER, "the cluster has no leader at the moment: retry")
			}
		}
	}
}

// atLeader asks once. NOT_LEADER: nothing has been done.
func (n *Node) atLeader(ctx context.Context, name string, local adminMethod, body []byte) ([]byte, error) {
	if n.cluster.IsLeader() {
		return local(ctx, body)
	}
	_, addr := n.cluster.Leader()
	if addr == "" {
		return nil, wire.Errorf(wire.Code_NOT_LEADER, "no leader is known")
	}
	out, err := n.peers.Call(ctx, addr, callForward+"/"+name, body)
	if peer.Unsent(err) && wire.CodeOf(err) == wire.Code_UNAVAILABLE {
		err = wire.Errorf(wire.Code_NOT_LEADER, "the leader that was last heard of cannot be reached: %v", err)
	}
	return out, err
}

// reasonOf parses a migration's reason as the command line spells it.
func reasonOf(s string) (wire.Reason, error) {
	if s == "" {
		return wire.Reason_REASON_ADMIN_REQUEST, nil
	}
	if r, ok := wire.Reason_value["REASON_"+strings.ToUpper(s)]; ok && r != 0 {
		return wire.Reason(r), nil
	}
	return 0, wire.Errorf(wire.Code_BAD_REQUEST, "%q is no reason: use planned_maintenance, load_balancing, health_degradation, admin_request, user_requested or emergency", s)
}

func reasonName(r wire.Reason) string {
	return strings.ToLower(strings.TrimPrefix(r.String(), "REASON_"))
}

func (n *Node) migrateByName(ctx context.Context, req admin.MigrateRequest) (admin.MigrationInfo, error) {
	reason, err := reasonOf(req.Reason)
	if err != nil {
		return admin.MigrationInfo{}, err
	}
	target := ""
	if req.To != "" {
		w, err := n.roster.Find(req.To)
		if err != nil {
			return admin.MigrationInfo{}, err
		}
		target = w.GetId()
	}
	if req.By == "" {
		req.By = "operator"
	}
	rep, err := n.director.Migrate(ctx, migrate.Request{
		Session: req.Session, Target: target, Reason: reason, Priority: req.Priority,
		Deadline: time.Duration(req.DeadlineUS) * time.Microsecond, By: req.By, Metadata: labelsOf(req.Metadata),
	})
	if err != nil {
		return admin.MigrationInfo{}, err
	}
	return n.reportInfo(rep), nil
}

func (n *Node) reportInfo(r migrate.Report) admin.MigrationInfo {
	info := admin.MigrationInfo{
		Migration: r.Migration, Session: r.Session, State: r.State.String(), From: n.roster.Name(r.From), To: n.roster.Name(r.To),
		Epoch: r.Epoch, Reason: reasonName(r.Reason), By: r.By, Why: r.Why, PauseUS: r.PauseUS,
		Priority: r.Priority, Metadata: metadataOf(r.Metadata), Steps: []admin.MigrationStep{},
	}
	for _, c := range r.Connections {
		info.Connections = append(info.Connections, admin.MovedConnection{
			Client: hex.EncodeToString(c.GetClient()), Identity: c.GetIdentity(), ALPN: c.GetAlpn(),
			TLS: tls.VersionName(uint16(c.GetTlsVersion())), CipherSuite: tls.CipherSuiteName(uint16(c.GetCipherSuite())),
			RTTUS: c.GetTransport().GetSmoothedRttUs(), BytesSent: c.GetTransport().GetBytesSent(),
			BytesReceived: c.GetTransport().GetBytesReceived(), PacketsLost: c.GetTransport().GetPacketsLost(),
		})
	}
	if r.Parts != (migrate.Parts{}) {
		parts := admin.PauseParts(r.Parts)
		info.Parts = &parts
	}
	for _, s := range r.Steps {
		at, _ := time.Parse(time.RFC3339Nano, s.At)
		info.Steps = append(info.Steps, admin.MigrationStep{State: s.State.String(), At: at, TookUS: s.TookUS})
	}
	return info
}

// listMigrations returns those under way as the director sees them, and all others as
// they are in the log, newest first.
func (n *Node) listMigrations(_ context.Context, req admin.MigrationsReq) ([]admin.MigrationInfo, error) {
	req.Limit = orAll(req.Limit)
	active := map[uint64]migrate.Report{}
	running := n.director.Active()
	for _, r := range running {
		active[r.Migration] = r
	}
	var rows []*wire.Migration
	n.cluster.FSM().View(func(st *store.Store) { rows = st.Migrations(req.Limit) })
	out := make([]admin.MigrationInfo, 0, len(rows))
	for _, m := range rows {
		if r, ok := active[m.GetId()]; ok {
			out = append(out, n.reportInfo(r))
			continue
		}
		out = append(out, n.migrationInfo(m))
	}
	return out, nil
}

func (n *Node) migrationInfo(m *wire.Migration) admin.MigrationInfo {
	epoch := m.GetTargetEpoch()
	if epoch == 0 {
		epoch = m.GetSourceEpoch()
	}
	return admin.MigrationInfo{
		Migration: m.GetId(), Session: m.GetSession(), State: migrate.StateOf(m.GetPhase()).String(),
		From: n.roster.Name(m.GetSource().GetWorker()), To: n.roster.Name(m.GetTarget().GetWorker()), Epoch: epoch,
		Reason: reasonName(m.GetReason()), By: m.GetBy(), Why: m.GetWhy(), PauseUS: m.GetPauseUs(),
		Priority: m.GetPriority(), Metadata: metadataOf(m.GetMetadata()), Steps: []admin.MigrationStep{},
	}
}

func (n *Node) abortMigration(ctx context.Context, req admin.AbortReq) (admin.MigrationInfo, error) {
	res, err := n.cluster.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_Abort{Abort: &wire.AbortMigration{Migration: req.Migration, Reason: "aborted by an operator"}}})
	if err != nil {
		return admin.MigrationInfo{}, err
	}
	switch code := res[0].GetCode(); code {
	case wire.Code_OK:
		return n.migrationInfo(res[0].GetMigration()), nil
	case wire.Code_MIGRATION_PIVOTED:
		return admin.MigrationInfo{}, wire.Errorf(code, "migration %d has pivoted already: the session is at its target", req.Migration)
	default:
		return admin.MigrationInfo{}, wire.Errorf(code, "there is no migration %d", req.Migration)
	}
}

func (n *Node) setActive(ctx context.Context, req admin.NodeRef) (struct{}, error) {
	return struct{}{}, n.setState(ctx, req, wire.WorkerState_WORKER_STATE_ACTIVE)
}

func (n *Node) setState(ctx context.Context, req admin.NodeRef, state wire.WorkerState) error {
	w, err := n.roster.Find(req.Node)
	if err != nil {
		return err
	}
	return n.proposeOne(ctx, &wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: &wire.SetWorkerState{
		Id: w.GetId(), State: state, By: req.By,
	}}}, fmt.Sprintf("node %s is fenced: it must register again first", req.Node))
}

func (n *Node) fenceByName(ctx context.Context, req admin.NodeRef) (struct{}, error) {
	w, err := n.roster.Find(req.Node)
	if err != nil {
		return struct{}{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, fenceTime)
	defer cancel()
	return struct{}{}, n.director.Fence(ctx, w.GetId(), w.GetIncarnation())
}

// proposeOne proposes a single command and turns a refusal into an error.
func (n *Node) proposeOne(ctx context.Context, cmd *wire.Command, refused string) error {
	res, err := n.cluster.ProposeWait(ctx, cmd)
	if err != nil {
		return err
	}
	if code := res[0].GetCode(); code != wire.Code_OK {
		return wire.Errorf(code, "%s", refused)
	}
	return nil
}

func (n *Node) transferLeader(ctx context.Context, _ admin.NodeRef) (struct{}, error) {
	return struct{}{}, n.cluster.TransferLeadership(ctx)
}

// gather asks every registered worker, this one directly, all at once.
func gather[T any](ctx context.Context, n *Node, method string, self func() T) (answers map[string]T, unreachable []string) {
	return gatherFrom(ctx, n, n.roster.Workers(), method, nil, self)
}

// gatherFrom asks some of them. body is the request.
func gatherFrom[T any](ctx context.Context, n *Node, workers []*wire.WorkerRow, method string, body []byte, self func() T) (answers map[string]T, unreachable []string) {
	ctx, cancel := context.WithTimeout(ctx, gatherTime)
	defer cancel()
	answers = make(map[string]T)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, w := range workers {
		if w.GetId() == n.id {
			v := self()
			mu.Lock()
			answers[w.GetId()] = v
			mu.Unlock()
			continue
		}
		wg.Add(1)
		go func() {
			defer wg.Done()
			var v T
			answer, err := n.peers.Call(ctx, mgmtAddr(w), method, body)
			if err == nil {
				err = json.Unmarshal(answer, &v)
			}
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				unreachable = append(unreachable, w.GetName())
				return
			}
			answers[w.GetId()] = v
		}()
	}
	wg.Wait()
	return answers, unreachable
}
