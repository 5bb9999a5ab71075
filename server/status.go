package server

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"math"
	"sort"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/store"
)

// localStatus is what only the node itself knows.
type localStatus struct {
	Applied  uint64        `json:"applied"`
	FsyncP99 int64         `json:"fsync_p99_us"`
	Writes   uint64        `json:"log_writes"`
	Batch    admin.Batch   `json:"batch"`
	Faults   []admin.Fault `json:"faults,omitempty"`
	LeaseUS  int64         `json:"lease_left_us"`
	// Suspects, by worker id, are the director's, where the node leads.
	Suspects  map[string]string     `json:"suspects,omitempty"`
	Detection admin.DetectionCounts `json:"detection"`
	Conns     admin.ConnCounts      `json:"conns"`
	CertEnd   time.Time             `json:"certificate_end,omitzero"`
	ClockUS   int64                 `json:"clock_ahead_us,omitempty"`
}

func (n *Node) local() localStatus {
	st := n.cluster.Stats()
	l := localStatus{
		Applied: st.Applied, FsyncP99: st.FsyncP99.Microseconds(), Writes: st.LogWrites,
		Batch: admin.Batch{Entries: st.Entries, Commands: st.Commands},
	}
	l.Faults = n.Faults()
	l.CertEnd, _ = n.identity.NotAfter()
	l.ClockUS = n.members.ClockAhead().Microseconds()
	left, _ := n.keeper.LeaseLeft(n.worker.Incarnation())
	l.LeaseUS = left.Microseconds()
	found := n.director.Detection()
	l.Suspects, l.Detection = found.Suspects, admin.DetectionCounts{FalseAlarms: found.FalseAlarms, Fences: found.Fences}
	if n.serves.Load() {
		c := n.server.Stats()
		l.Conns = admin.ConnCounts{
			Open: n.server.Conns(), Full: c.Full, Resumed: c.Resumed, ZeroRTT: c.ZeroRTT,
			Refused: c.Refused, Overflown: c.Overflown,
			WaitingMost: c.WaitingMost, WaitingMax: c.WaitingMax, SpreadUS: n.spread().Listeners.Microseconds(), Standbys: n.worker.Standbys(),
		}
	}
	for _, b := range st.BatchSizes {
		l.Batch.Histogram = append(l.Batch.Histogram, admin.BatchBucket{Max: b.Max, Entries: b.Count})
	}
	return l
}

func (n *Node) status(ctx context.Context) admin.Status {
	locals, _ := gather(ctx, n, callLocal, n.local)
	votes := n.votes(ctx)
	leaderID, leaderAddr := n.cluster.Leader()
	stats := n.cluster.Stats()
	servers := n.cluster.Servers()
	voters, reachable := map[string]bool{}, 0
	for _, s := range servers {
		voters[s.ID] = s.Voter
	}
	out := admin.Status{
		ClusterID: hex.EncodeToString(n.record.ClusterID()), LeaderAddr: leaderAddr, Term: stats.Term, AppliedIndex: stats.Applied,
	}
	n.cluster.FSM().View(func(st *store.Store) {
		counts, c := st.Counts(), st.Cluster()
		out.FeatureLevel, out.Epoch = c.GetFeatureLevel(), c.GetEpochs()
		out.Sessions = admin.SessionTotal{Total: counts.Sessions, Attached: counts.Attached, Migrating: counts.Migrating}
		out.Keys, _ = st.KeyCount()
		out.ByteBudget = budgetOf(st)
		for _, w := range n.roster.WorkersIn(st) {
			l, asked := locals[w.GetId()]
			ns := nodeStatus(w, voters[w.GetId()])
			ns.Sessions, ns.Attached = counts.Owned[w.GetId()], counts.OwnedAttached[w.GetId()]
			ns.Reachable, ns.AppliedIndex, ns.FsyncP99US, ns.LogWrites, ns.Batch = asked, l.Applied, l.FsyncP99, l.Writes, l.Batch
			ns.LeaseLeftUS = l.LeaseUS
			ns.Conns, ns.CertificateEnd, ns.ClockAheadUS = l.Conns, l.CertEnd, l.ClockUS
			out.Nodes = append(out.Nodes, ns)
		}
	})
	out.Nodes = append(out.Nodes, n.unregistered(servers)...)
	suspects, newest := map[string]string{}, uint64(0)
	for _, l := range locals {
		newest = max(newest, l.Applied)
		maps.Copy(suspects, l.Suspects)
		out.Detection.FalseAlarms += l.Detection.FalseAlarms
		out.Detection.Fences += l.Detection.Fences
	}
	out.VotesPending, out.VotesMissing = votes.Pending, votes.Missing
	out.Healthy = leaderID != "" && votes == cluster.Votes{}
	for i := range out.Nodes {
		ns := &out.Nodes[i]
		if ns.ID == leaderID {
			out.Leader = ns.Name
		}
		why, suspected := suspects[ns.ID]
		if alive, known := n.liveness.alive(ns.ID); known && !alive {
			why, suspected = cmp.Or(why, "dead by gossip"), true
		}
		if suspected && ns.State != "fenced" {
			ns.State, ns.Suspicion = "suspect", why
		}
		ns.Faults = nonNil(locals[ns.ID].Faults)
		if ns.Reachable {
			ns.Faults = append(ns.Faults, lagFaults(ns.AppliedIndex, newest)...)
		}
		if ns.Voter && ns.Reachable && len(ns.Faults) == 0 {
			reachable++
		}
		out.Healthy = out.Healthy && ns.Reachable && (ns.State == "active" || ns.State == "draining") && len(ns.Faults) == 0
	}
	// Raft counts all that are configured, whether they ever registered or not.
	out.Quorum = len(voterIDs(voters))/2 + 1
	out.FailureTolerance = tolerance(reachable, out.Quorum, out.Leader != "")
	return out
}

// lagMax is how many entries a node may have applied fewer than the most advanced node. A busy
// cluster commits as many in about half a second, so it covers the time between the nodes' answers.
const lagMax = 1024

// lagFaults returns the fault of a node that is far behind. The node cannot report that fault
// itself: it may receive heartbeats only.
func lagFaults(applied, newest uint64) []admin.Fault {
	if applied+lagMax >= newest {
		return nil
	}
	return []admin.Fault{{Code: "behind", Message: fmt.Sprintf(
		"it has applied %d of %d log entries: wait until it has caught up before you stop another node", applied, newest)}}
}

// tolerance returns how many voters more may be lost, negative if nothing can be written.
// Voters with a fault do not count among the sound ones. Where there is a leader, enough
// of them vote nevertheless.
func tolerance(sound, quorum int, led bool) int {
	if led {
		return max(sound-quorum, 0)
	}
	return sound - quorum
}

// votes asks the leader how the votes stand. While there is no leader, none is counted.
func (n *Node) votes(ctx context.Context) cluster.Votes {
	ctx, cancel := context.WithTimeout(ctx, 2*gatherTime)
	defer cancel()
	v, err := n.cluster.Votes(ctx)
	if err != nil {
		n.cfg.Log.Debug("the votes cannot be counted", "err", err)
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
		State: stateName(w.GetState()), Endpoint: endpointOf(w.GetEndpoint()), Version: w.GetVersion(),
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

func (n *Node) memberList() []admin.Member {
	voters := map[string]bool{}
	for _, s := range n.cluster.Servers() {
		voters[s.ID] = s.Voter
	}
	seen := map[string]string{}
	contact := map[string]time.Duration{}
	now := n.cfg.Clock.Wall()
	for _, m := range n.members.List() {
		seen[m.ID] = string(m.State)
		contact[m.ID] = now.Sub(m.LastSeen)
	}
	out := []admin.Member{}
	for _, w := range n.roster.Workers() {
		m := admin.Member{
			ID: w.GetId(), Name: w.GetName(), Incarnation: w.GetIncarnation(), Zone: w.GetZone(), Voter: voters[w.GetId()],
			Gossip: "unknown", State: stateName(w.GetState()), Endpoint: endpointOf(w.GetEndpoint()), Version: w.GetVersion(),
		}
		if g, ok := seen[w.GetId()]; ok {
			m.Gossip, m.LastContactUS = g, contact[w.GetId()].Microseconds()
		}
		out = append(out, m)
	}
	return out
}

func (n *Node) listSessions(f admin.SessionFilter) ([]admin.SessionInfo, error) {
	page, err := pageOf(f)
	if err != nil {
		return nil, err
	}
	id := ""
	if f.Owner != "" {
		w, err := n.roster.Find(f.Owner)
		if err != nil {
			return nil, err
		}
		id = w.GetId()
	}
	var rows []store.Summary
	var now uint64
	n.cluster.FSM().View(func(st *store.Store) {
		now = st.TimeUS()
		if id != "" {
			rows = st.SessionsOf(id, page)
		} else {
			rows = st.Sessions(page)
		}
	})
	return n.infos(rows, now), nil
}

func pageOf(f admin.SessionFilter) (store.Page, error) {
	if f.Limit < 1 || f.Limit > admin.SessionsPageMax {
		return store.Page{}, wire.Errorf(wire.Code_BAD_REQUEST, "a page has 1 to %d sessions: request longer lists page by page", admin.SessionsPageMax)
	}
	return store.Page{Prefix: f.Prefix, After: f.After, Limit: f.Limit}, nil
}

// orAll returns the limit of a list, where 0 stands for all.
func orAll(limit int) int {
	if limit <= 0 {
		return math.MaxInt
	}
	return limit
}

// listUnowned lists sessions without a valid owner.
func (n *Node) listUnowned(ctx context.Context, f admin.SessionFilter) ([]admin.SessionInfo, error) {
	page, err := pageOf(f)
	if err != nil {
		return nil, err
	}
	if err := n.current(ctx); err != nil {
		return nil, err
	}
	var rows []store.Summary
	var now uint64
	n.cluster.FSM().View(func(st *store.Store) {
		now = st.TimeUS()
		rows = st.Ownerless(page)
	})
	return n.infos(rows, now), nil
}

func (n *Node) infos(rows []store.Summary, now uint64) []admin.SessionInfo {
	out := make([]admin.SessionInfo, 0, len(rows))
	for _, r := range rows {
		out = append(out, n.info(r, now))
	}
	return out
}

func (n *Node) info(s store.Summary, now uint64) admin.SessionInfo {
	i := admin.SessionInfo{
		ID: s.ID, Incarnation: s.Owner.GetIncarnation(), Epoch: s.Epoch, Identity: s.Identity, Attached: s.Attached,
		TTLS: int64(s.TTLUS / 1e6), ExpiresInS: -1, Bytes: s.Bytes, Migration: s.Migration,
	}
	if s.Valid {
		i.Owner = n.roster.Name(s.Owner.GetWorker())
	}
	if s.ExpiresUS != 0 {
		i.ExpiresInS = max(0, int64(s.ExpiresUS)-int64(now)) / 1e6
	}
	return i
}

// current brings this node's state machine up to the cluster's, so that operators get
// current answers from any node. During an election it waits.
func (n *Node) current(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTime)
	defer cancel()
	if err := n.cluster.Barrier(ctx); err != nil {
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node cannot reach a quorum: ask another node")
	}
	return nil
}

func (n *Node) row(ctx context.Context, id string) (row *wire.SessionRow, sum store.Summary, now uint64, err error) {
	if err := wire.CheckSessionID(id); err != nil {
		return nil, sum, 0, err
	}
	if err := n.current(ctx); err != nil {
		return nil, sum, 0, err
	}
	var gone wire.Code
	n.cluster.FSM().View(func(st *store.Store) {
		row = st.Row(id)
		sum, _ = st.Session(id)
		now = st.TimeUS()
		gone = st.Location(id).GetGone()
	})
	if row == nil {
		return nil, sum, 0, wire.Errorf(gone, "there is no session %q", id)
	}
	return row, sum, now, nil
}

func (n *Node) showSession(ctx context.Context, id string) (admin.SessionInfo, error) {
	row, sum, now, err := n.row(ctx, id)
	if err != nil {
		return admin.SessionInfo{}, err
	}
	i := n.info(sum, now)
	var last *wire.ClientWindow
	for _, c := range row.GetClients() {
		if last == nil || c.GetAttached() > last.GetAttached() {
			last = c
		}
	}
	i.NextSeq, i.AckedSeq = last.GetLast()+1, last.GetAck()
	i.StateHash = fmt.Sprintf("%016x", stateDigest(row))
	for _, a := range row.GetAttachments() {
		i.Clients = append(i.Clients, hex.EncodeToString(a.GetClient()))
		i.ClientIdentities = append(i.ClientIdentities, worker.IdentityOf(row, string(a.GetClient())))
	}
	return i, nil
}

// stateDigest hashes a session's keys and values.
func stateDigest(row *wire.SessionRow) uint64 {
	return wire.Digest(&wire.Write{Changes: row.GetState()})
}

func (n *Node) explain(ctx context.Context, id string) (admin.Explanation, error) {
	row, _, _, err := n.row(ctx, id)
	e := admin.Explanation{ID: id, Changes: []admin.OwnerChange{}, Acts: n.acts(id)}
	if wire.CodeOf(err) == wire.Code_UNAVAILABLE || err != nil && len(e.Acts) == 0 {
		return admin.Explanation{}, err
	}
	if err != nil {
		e.Gone = wire.CodeOf(err).Label()
	}
	for _, h := range row.GetHistory() {
		e.Changes = append(e.Changes, admin.OwnerChange{
			Epoch: h.GetEpoch(), Owner: n.roster.Name(h.GetOwner().GetWorker()), Incarnation: h.GetOwner().GetIncarnation(),
			From: n.roster.Name(h.GetFrom()), Index: h.GetIndex(), At: time.UnixMicro(h.GetWallUs()).UTC(),
			Reason: h.GetReason(), By: h.GetBy(), Migration: h.GetMigration(), PauseUS: h.GetPauseUs(),
		})
	}
	n.noteMigrations(&e)
	sort.SliceStable(e.Changes, func(i, j int) bool { return e.Changes[i].Epoch < e.Changes[j].Epoch })
	return e, nil
}

// nonNil makes an empty list print as one.
func nonNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
