package cluster

import (
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/internal/discovery"
	"github.com/baton-cluster/baton/cluster/internal/diskspace"
	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// The calls that nodes make to find, form and join a cluster.
var (
	methodBootstrapVote = peer.Method[*wire.PledgeReq, *wire.PledgeResp]{Name: "pledge", ServedBy: peer.NodeOfOwnCell}
	methodJoin          = peer.Method[*wire.JoinReq, *wire.JoinResp]{Name: "join", ServedBy: peer.NodeOfOwnCell}
)

// serversMax is the most servers that a request for a bootstrap vote may list as the founders of a new cluster.
const serversMax = 64

// registerPeerCalls registers the handlers of this package's peer calls.
func (c *Cluster) registerPeerCalls(s *peer.Services) {
	discovery.Method.Register(s, c.serveFind)
	methodAddCell.Register(s, c.cell.serveAddCell)
	methodBootstrapVote.Register(s, c.serveBootstrapVote)
	methodRenew.Register(s, c.serveRenew)
	methodPromise.Register(s, c.servePromise)
	methodMarker.Register(s, c.serveMarker)
	methodPeek.Register(s, c.servePeek)
	methodVotes.Register(s, c.serveVotes)
	methodJoin.Register(s, c.serveJoin)
	methodSpareBytes.Register(s, c.serveSpareBytes)
	methodDataBytes.Register(s, func(context.Context, struct{}) (uint64, error) { return diskspace.DataBytes(c.fsm), nil })
}

// serveFind returns this node's identity and its view of the cluster.
func (c *Cluster) serveFind(ctx context.Context, req *wire.FindReq) (*wire.FindResp, error) {
	if peer.CallerOf(ctx).Node == req.GetNode() {
		c.recordAddress(req.GetNode(), req.GetAddr())
	}
	_, leader := c.Leader()
	to, _ := c.record.BootstrapVote()
	resp := &wire.FindResp{
		Node:       c.cfg.ID,
		Name:       c.cfg.Name,
		Addr:       c.cfg.Advertise,
		ClusterId:  c.record.ClusterID(),
		Empty:      c.knowsNoCluster(),
		Expect:     uint32(c.cfg.Expect),
		LeaderAddr: leader,
		Pledged:    to,
		Votes:      c.cfg.Voter && !c.declines.Load(),
		Last:       c.group.LastIndex(),
		Fresh:      !c.hadState && !c.complete.Load(),
		Removed: c.group.LeaderTerm() != nil &&
			c.isRemoved(req.GetNode()),
		Level:        c.record.Level(),
		Starting:     c.cfg.Serves != nil && !c.cfg.Serves(),
		Stopping:     c.declines.Load(),
		DiskState:    uint32(c.group.DiskState()),
		OutOfContact: c.group.IsOutOfContact(),
		Copy:         c.group.IsCopy(),
	}
	c.cell.describe(req, resp)
	return resp, nil
}

// isRemoved reports whether the server with the given id is missing from the Raft configuration. It reports false if
// this node is missing too, because its view of the configuration then proves nothing.
func (c *Cluster) isRemoved(id string) bool {
	_, self := c.group.Server(c.cfg.ID)
	_, other := c.group.Server(id)
	return self == nil && other != nil
}

// serveBootstrapVote handles another node's request for this node's bootstrap vote: its consent that the other node
// creates a new cluster. Only one node holds the vote at a time, so that no two clusters form from the same nodes. The
// vote is synced to disk before it is granted, and goes to another node only when its holder can no longer use it. A
// request that lists no servers releases the vote.
func (c *Cluster) serveBootstrapVote(ctx context.Context, req *wire.PledgeReq) (*wire.PledgeResp, error) {
	node, servers := req.GetNode(), req.GetServers()
	if !datadir.IsNodeID(node) || len(servers) > serversMax {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a bootstrap vote names a node and at most %d servers", serversMax)
	}
	// This node holds the lock while it collects votes for itself. Refuse other nodes at once in the meantime: two
	// nodes that waited for each other's lock would deadlock.
	if !c.forming.TryLock() {
		return &wire.PledgeResp{Pledged: c.cfg.ID}, nil
	}
	defer c.forming.Unlock()
	if len(servers) == 0 {
		if err := c.record.ReleaseBootstrapVote(node); err != nil {
			return nil, err
		}
		return &wire.PledgeResp{}, nil
	}
	if !c.knowsNoCluster() {
		return nil, wire.Errorf(wire.Code_ALREADY_INITIALISED, "node %s has a cluster: join it", c.cfg.ID)
	}
	if c.cfg.Expect == 1 && len(c.peerAddrs()) == 0 {
		// Refuse: this node forms a cluster alone, and could not find a cluster
		// that another node formed.
		return &wire.PledgeResp{Pledged: c.cfg.ID}, nil
	}
	if !slices.Contains(servers, c.cfg.ID) {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a bootstrap vote is asked only of the servers that it names")
	}
	if err := checkFounder(node, req.GetLevel()); err != nil {
		return nil, err
	}
	if to, _ := c.record.BootstrapVote(); to != "" && to != node && c.bootstrapVoteLapsed(ctx, to) {
		if err := c.record.ReleaseBootstrapVote(to); err != nil {
			return nil, err
		}
	}
	granted, holder, err := c.record.GrantBootstrapVote(node, servers)
	if err != nil {
		return nil, err
	}
	return &wire.PledgeResp{Granted: granted, Pledged: holder, Level: wire.FeatureLevel}, nil
}

// bootstrapVoteLapsed reports whether the node with the id holder, to which this node has given its consent to
// bootstrap, has abandoned that attempt. A node votes for itself throughout an attempt. So the attempt is over if the
// holder responds, has no cluster, and no longer votes for itself. The caller holds c.forming.
func (c *Cluster) bootstrapVoteLapsed(ctx context.Context, holder string) bool {
	if holder == c.cfg.ID {
		return true // this node runs no round, because the caller holds the lock
	}
	answers, _, _ := c.queryPeers(ctx, c.peerAddrs())
	for _, a := range answers {
		if a.GetNode() == holder {
			return a.GetEmpty() && a.GetPledged() != holder
		}
	}
	return false
}

// serveJoin adds a node to the raft configuration, or notes its new address.
func (c *Cluster) serveJoin(ctx context.Context, req *wire.JoinReq) (*wire.JoinResp, error) {
	if !datadir.IsNodeID(req.GetNode()) || req.GetName() == "" || req.GetAddr() == "" {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "a node that joins names its id, name and address")
	}
	if c.group.LeaderTerm() == nil {
		_, leader := c.Leader()
		return nil, group.ErrNotLeader(leader)
	}
	if err := c.checkIDReuse(req); err != nil {
		return nil, err
	}
	done := &wire.JoinResp{ClusterId: c.record.ClusterID(), LogId: c.record.LogID()}
	if s, err := c.group.Server(req.GetNode()); err == nil && s.Addr == req.GetAddr() {
		return done, nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timings.Call)
	defer cancel()
	// This may take long, so do it before taking the lock on changes of the
	// servers.
	if err := c.checkReachable(ctx, req); err != nil {
		return nil, err
	}
	if err := c.checkOriginalIsGone(ctx, req); err != nil {
		return nil, err
	}
	err := c.group.Voters().WithChangeLock(func() error {
		if err := c.Levels.checkJoiner(req); err != nil {
			return err
		}
		if _, err := c.group.Server(req.GetNode()); err != nil {
			if err := c.removeReplacedServer(ctx, req); err != nil {
				return err
			}
		}
		// A new server joins as a non-voter. If a voter is missing, the autopilot
		// promotes the server once it serves.
		return c.group.Voters().AddOrRelocateServer(ctx, req.GetNode(), req.GetAddr())
	})
	if err != nil {
		return nil, err
	}
	c.cfg.Log.Info("a node joined", "id", req.GetNode(), "name", req.GetName(), "addr", req.GetAddr())
	c.group.Voters().WakeAutopilot()
	return done, nil
}

// checkIDReuse refuses, with ID_USED, a joining node that has a former member's id but none of its data. Such a node
// has forgotten its Raft votes, and could vote twice in one term.
func (c *Cluster) checkIDReuse(req *wire.JoinReq) error {
	var row *wire.WorkerRow
	c.fsm.View(func(st *state.Reader) { row = st.Worker(req.GetNode()) })
	if !req.GetFresh() || row == nil {
		return nil
	}
	return wire.Errorf(
		wire.Code_ID_USED,
		"node id %s was in use in this cluster, and its data is lost: it may have voted, so it cannot come back; "+
			"remove the data directory whole, its %s too, and start the node with --join and without --init",
		req.GetNode(),
		datadir.NodeFile,
	)
}

// removeReplacedServer removes from the Raft configuration each server whose place the joining node takes, as when a
// machine returns with a wiped disk and thus a new id. That is a server with the same address that has not moved
// elsewhere, or a dead server with the same name. It fails with NAME_IN_USE if the name belongs to a node that may be
// alive, or to a node of another cell. A node that was a member before takes no name back. The caller holds the lock on changes of the servers.
func (c *Cluster) removeReplacedServer(ctx context.Context, req *wire.JoinReq) error {
	var foreign []string
	c.fsm.View(func(st *state.Reader) { foreign = foreignNodeNames(st.Cells()) })
	if slices.Contains(foreign, req.GetName()) {
		return nodeNameError(req.GetName())
	}
	for _, s := range c.Servers() {
		if s.ID == req.GetNode() {
			continue
		}
		if !req.GetFresh() && c.hasName(s, req.GetName()) {
			return wire.Errorf(wire.Code_NAME_IN_USE,
				"node %s at %s has replaced this one as %q: delete this node's data directory, and start it with another name",
				s.ID, s.Addr, req.GetName())
		}
		gone := s.Addr == req.GetAddr() && !c.isAliveElsewhere(s, s.Addr) // another node answers there now
		if !gone {
			name, answers := c.resolveServerName(ctx, s, req.GetName())
			if name != req.GetName() {
				continue
			}
			if answers || c.group.SeemsAlive(s.ID) {
				return wire.Errorf(
					wire.Code_NAME_IN_USE,
					"the name %q belongs to node %s at %s, which is not known to be dead: choose another name, or wait",
					req.GetName(),
					s.ID,
					s.Addr,
				)
			}
			gone = true
		}
		if gone {
			c.cfg.Log.Warn("removing a server that another node replaces", "id", s.ID, "addr", s.Addr, "by", req.GetNode())
			remove := func() raft.Future { return c.group.Raft().RemoveServer(raft.ServerID(s.ID), 0, c.cfg.Timings.Call) }
			if err := c.group.Voters().CommitChange(ctx, remove); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Cluster) hasName(s Server, name string) (has bool) {
	c.fsm.View(func(st *state.Reader) { has = st.Worker(s.ID).GetName() == name })
	return has
}

// resolveServerName returns the name of the server s, or "" if it is unknown, and whether s itself has responded with
// that name. Raft's configuration has no names, so resolveServerName first looks in the table of workers. It queries s
// only if s is missing there, or has the name in the argument wanted and is not known to be dead.
func (c *Cluster) resolveServerName(ctx context.Context, s Server, wanted string) (name string, answers bool) {
	if s.ID == c.cfg.ID {
		return c.cfg.Name, true
	}
	var row *wire.WorkerRow
	c.fsm.View(func(st *state.Reader) { row = st.Worker(s.ID) })
	if row != nil && (c.group.SeemsDead(s.ID) || row.GetName() != wanted) {
		return row.GetName(), false
	}
	if resp, err := c.queryPeer(ctx, s.Addr); err == nil && resp.GetNode() == s.ID {
		return resp.GetName(), true
	}
	return row.GetName(), false
}

// transportMembers returns this node's view of its cluster, for Raft's transport.
func (c *Cluster) transportMembers() transport.Members {
	m := transport.Members{Self: c.cfg.ID, ClusterID: c.record.GroupID(), Servers: map[string][]string{}}
	for _, s := range c.Servers() {
		m.Servers[s.ID] = c.addressesOf(s)
	}
	_, m.VoteServers = c.record.BootstrapVote()
	return m
}
