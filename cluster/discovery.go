package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/cluster/internal/discovery"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// readyPoll is the polling interval of WaitReady.
const readyPoll = 5 * time.Millisecond

// search holds the error of the latest attempt in a retry loop, such as the search for the cluster, so that other
// goroutines can tell the operator what the node is waiting for.
type search struct {
	mu  sync.Mutex
	why error // nil if the latest attempt has succeeded
}

func (s *search) recordOutcome(err error) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed = err != nil && (s.why == nil || s.why.Error() != err.Error())
	s.why = err
	return changed
}

func (s *search) lastError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.why
}

// findCluster queries the other nodes, and joins or forms the cluster, until the Raft configuration lists this node at
// its present address, or ctx ends. A restarted node that is listed already goes on querying until it knows a leader.
// While it was down, it may have been removed, or the other nodes may have been recovered into a new cluster.
func (c *Cluster) findCluster(ctx context.Context) {
	next, warned := c.cfg.Clock.Now()+discovery.WarnAfter, ""
	for ctx.Err() == nil {
		if c.inConfiguration() {
			if err := c.record.SetMember(); err != nil {
				c.group.StopOnFatalError(err)
			}
			if id, _ := c.Leader(); id != "" || !c.hadState {
				c.settled.recordOutcome(nil)
				return
			}
		}
		err := c.findClusterOnce(ctx)
		changed, now := c.settled.recordOutcome(err), c.cfg.Clock.Now()
		switch {
		case err == nil:
		case now >= next && err.Error() != warned, changed && !wire.CodeOf(err).Retryable():
			next, warned = now+discovery.WarnEvery, err.Error() // repeat the warning: the operator may have to act
			c.cfg.Log.Warn("no cluster yet", "why", err)
		case changed:
			c.cfg.Log.Info("no cluster yet", "why", err)
		}
		if env.Sleep(ctx, c.cfg.Clock, c.cfg.Timings.Find) != nil {
			return
		}
	}
}

// watchMembership runs after findCluster, until ctx ends. Whenever this node has no leader, it queries the other nodes:
// this node may have been removed while it was cut off, and must then join again. watchMembership also closes the
// connections to removed servers, and keeps the servers' addresses in the data directory up to date.
func (c *Cluster) watchMembership(ctx context.Context) {
	for env.Sleep(ctx, c.cfg.Clock, c.cfg.Timings.RPC) == nil {
		c.group.Transport().CloseConnsToRemovedServers()
		c.recordPeers()
		own, err := c.group.Server(c.cfg.ID)
		isDisplaced := err == nil && own.Addr != c.cfg.Advertise // by a copy, while this node did not respond
		if id, _ := c.Leader(); id != "" && !isDisplaced {
			c.settled.recordOutcome(nil)
			continue
		}
		if err := c.findClusterOnce(ctx); c.settled.recordOutcome(err) && ctx.Err() == nil {
			c.cfg.Log.Warn("this node hears no leader", "why", err)
		}
	}
}

// recordPeers saves the addresses of the other servers in the data directory, outside the Raft log. If this node loses
// its log, it finds its cluster again at these addresses.
func (c *Cluster) recordPeers() {
	var addrs []string
	for _, s := range c.Servers() {
		if s.ID != c.cfg.ID && env.IsHostPort(s.Addr) {
			addrs = append(addrs, s.Addr)
		}
	}
	if !c.inConfiguration() {
		return
	}
	if err := c.record.SetPeers(addrs); err != nil {
		c.group.StopOnFatalError(err)
	}
}

// inConfiguration reports whether the raft configuration has this node at its address.
func (c *Cluster) inConfiguration() bool {
	return slices.ContainsFunc(c.Servers(), func(s Server) bool {
		return s.ID == c.cfg.ID && s.Addr == c.cfg.Advertise
	})
}

// knowsNoCluster reports whether this node knows of no cluster, either from its disk or from another
// node.
func (c *Cluster) knowsNoCluster() bool {
	return !c.hadState && len(c.Servers()) == 0 && c.record.ClusterID() == nil
}

// findClusterOnce queries the peers once, and joins or forms the cluster if their responses
// allow it.
func (c *Cluster) findClusterOnce(ctx context.Context) error {
	found := c.cell.survey(ctx)
	if err := cmp.Or(found.refused, c.cell.checkLogs(found)); err != nil {
		return err
	}
	answers := found.own
	// Find a member of a running cluster, preferably one that knows the leader. Refuse responses of different clusters.
	var live *wire.FindResp
	others := false // another node is in a cluster, which may not have an id yet
	removed := false
	for _, a := range answers {
		if a.GetEmpty() {
			continue
		}
		others, removed = true, removed || a.GetRemoved()
		if len(a.GetClusterId()) == 0 {
			continue
		}
		if mine := c.record.ClusterID(); mine != nil && !slices.Equal(mine, a.GetClusterId()) {
			return wire.Errorf(
				wire.Code_WRONG_CLUSTER,
				"%s belongs to cluster %x, this node to %x: correct the list of nodes to join, or remove the data directory of the wrong one",
				a.GetAddr(),
				a.GetClusterId(),
				mine,
			)
		}
		if live != nil && !slices.Equal(live.GetClusterId(), a.GetClusterId()) {
			return wire.Errorf(
				wire.Code_WRONG_CLUSTER,
				"%s and %s belong to different clusters: correct the list of nodes to join",
				live.GetAddr(),
				a.GetAddr(),
			)
		}
		if live == nil || a.GetLeaderAddr() != "" {
			live = a
		}
	}
	// Only the leader reports that this node was removed. Query the leader if it has not responded yet: it may have
	// joined the cluster while this node was away, so that this node lacks its address.
	if at := live.GetLeaderAddr(); at != "" && c.inConfiguration() &&
		!slices.ContainsFunc(answers, func(a *wire.FindResp) bool { return a.GetAddr() == at }) {
		call, cancel := context.WithTimeout(ctx, c.cfg.Timings.Call)
		leader, err := c.queryPeer(call, at) // the next round retries
		cancel()
		if isPermanentRefusal(err) {
			return wire.Errorf(wire.Code_UNAVAILABLE, "the leader at %s refuses this node: %v", at, err)
		}
		removed = removed || leader.GetRemoved()
	}
	switch {
	case c.group.LeaderTerm() != nil && !c.inConfiguration():
		return c.commitOwnAddress(ctx)
	case (removed || !c.inConfiguration()) && c.record.IsMember() && (c.declines.Load() || c.record.HasLeft()):
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node is not in its cluster any more, and is stopping")
	case c.inConfiguration() && removed && live != nil:
		// The node still has its log and its term, so for Raft it is a follower that lags. It joins
		// without a vote.
		c.cfg.Log.Info("this node was removed from its cluster while it was away, and joins again")
		return c.join(ctx, live)
	case c.inConfiguration() && live.GetLeaderAddr() != "":
		return wire.Errorf(wire.Code_UNAVAILABLE, "the leader at %s has not reached this node yet", live.GetLeaderAddr())
	case c.inConfiguration():
		return c.leaderlessError(found)
	case live != nil:
		return c.join(ctx, live)
	case len(found.damaged) > 0: // damaged nodes prove that a cluster exists, so no new cluster may form
		return c.leaderlessError(found)
	case others:
		return wire.Errorf(wire.Code_UNAVAILABLE, "a cluster is being formed; it has no leader yet")
	case !c.knowsNoCluster():
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node's cluster does not answer: none of %s", strings.Join(c.peerAddrs(), ", "))
	}
	return c.formCluster(ctx, found)
}

// leaderlessError returns an UNAVAILABLE error that tells the operator the likely reason why there is no leader,
// judging by the responses in found: nodes whose files are damaged or gone, nodes that do not respond, or slow
// machines.
func (c *Cluster) leaderlessError(found survey) error {
	var lost []string
	for _, a := range slices.Concat(found.damaged, found.own) {
		if a.GetDamaged() ||
			a.GetEmpty() &&
				slices.ContainsFunc(c.Servers(), func(s Server) bool { return s.Voter && s.Addr == a.GetAddr() && s.ID != a.GetNode() }) {
			lost = append(lost, a.GetName())
		}
	}
	if len(lost) > 0 {
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"the files of %s are damaged or gone; %s",
			strings.Join(lost, " and "),
			discovery.DescribeWait(found.silent),
		)
	}
	if err := c.waitingCopyError(found); err != nil {
		return err
	}
	if silent := found.silent; len(silent) > 0 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "no leader was heard; without an answer: %s", strings.Join(silent, ", "))
	}
	return wire.Errorf(
		wire.Code_UNAVAILABLE,
		"no leader was heard, although all nodes answer: are disks or processors slow? See FSYNC_P99 in `baton status`",
	)
}

// commitOwnAddress changes this node's address in the Raft configuration to Config.Advertise. It is for a leader that
// has restarted at a new address; a follower gets its address changed by a join request.
func (c *Cluster) commitOwnAddress(ctx context.Context) error {
	return c.group.Voters().WithChangeLock(func() error { return c.group.Voters().AddOrRelocateServer(ctx, c.cfg.ID, c.cfg.Advertise) })
}

// peerAddrs returns the configured addresses and the addresses of known servers, without this
// node's address.
func (c *Cluster) peerAddrs() []string {
	out, servers := slices.Clone(c.cfg.Join), c.Servers()
	for _, s := range servers {
		out = append(out, s.Addr)
	}
	if len(servers) == 0 {
		out = append(out, c.record.Peers()...)
	}
	slices.Sort(out)
	out = slices.Compact(out)
	return slices.DeleteFunc(out, func(a string) bool { return a == c.cfg.Advertise || a == "" })
}

// queryPeers sends a discovery request to the given addresses in parallel, after resolving their host names. It returns
// one response for each other node that has responded. The result silent describes each address that has failed, as in
// "10.0.0.2:7401 (no answer)". The result refused has the errors of those that have refused this node permanently.
func (c *Cluster) queryPeers(ctx context.Context, peers []string) (answers []*wire.FindResp, silent []string, refused refusals) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timings.Call)
	defer cancel()
	// Limit DNS lookups to half the timeout, to leave time for the nodes whose
	// addresses are known.
	look, stop := context.WithTimeout(ctx, c.cfg.Timings.Call/2)
	addrs, names := c.resolvePeers(look, peers)
	stop()
	got, errs := make([]*wire.FindResp, len(addrs)), make([]error, len(addrs))
	var wg sync.WaitGroup
	for i, addr := range addrs {
		wg.Go(func() {
			got[i], errs[i] = c.queryPeer(ctx, addr)
		})
	}
	wg.Wait()
	refused = refusals{}
	seen := map[string]bool{c.cfg.ID: true} // an address may be this node's own
	for i, resp := range got {
		if resp == nil {
			c.cfg.Log.Debug("a peer does not answer", "addr", addrs[i], "err", errs[i])
			if isUnusedFamily(i, addrs, names, got) {
				continue
			}
			silent = append(silent, fmt.Sprintf("%s (%s)", addrs[i], discovery.ShortCause(errs[i])))
			if isPermanentRefusal(errs[i]) {
				refused[addrs[i]] = errs[i]
			}
			continue
		}
		if !seen[resp.GetNode()] {
			seen[resp.GetNode()] = true
			answers = append(answers, resp)
		}
	}
	return answers, silent, refused
}

func (c *Cluster) queryPeer(ctx context.Context, addr string) (*wire.FindResp, error) {
	resp, err := discovery.Method.Call(ctx, c.cfg.Peers, addr, &wire.FindReq{
		Node: c.cfg.ID, Name: c.cfg.Name, Addr: c.cfg.Advertise, Expect: uint32(c.cfg.Expect), Empty: c.knowsNoCluster(), Cell: c.cell.name,
	})
	if err != nil {
		return nil, err
	}
	c.recordAddress(resp.GetNode(), resp.GetAddr())
	return resp, nil
}

// formCluster bootstraps a new cluster or cell, if at least Config.Expect nodes without data have found each other,
// this node has the lowest id among them, and they all consent. Otherwise its error says what this node is waiting for.
func (c *Cluster) formCluster(ctx context.Context, found survey) error {
	if err := c.cell.checkForm(found); err != nil {
		return err
	}
	if c.cell.name != "" && len(found.own) >= c.cfg.Expect-1 {
		// The first cell does not list this cell, so no silent node can be a member of it.
		found.silent = nil
	}
	servers, err := selectFounders(c.cfg, found.own, found.silent)
	if err != nil {
		return found.explainForCell(c.cell.name, c.cfg.Expect, err)
	}
	if string(servers[0].ID) != c.cfg.ID {
		return wire.Errorf(wire.Code_UNAVAILABLE, "waiting for node %s at %s to form the cluster", servers[0].ID, servers[0].Address)
	}
	return c.bootstrap(ctx, servers)
}

// selectFounders returns the nodes without data that take part in forming a cluster, including this node, sorted by id.
// The first cfg.Expect of them become the initial voters, and the rest join later. answers holds the discovery
// responses of the other nodes, and silent the addresses that have not responded. selectFounders fails if there are too
// few nodes, if their settings conflict, or if so many addresses are silent that a cluster may be running there. It has
// no side effects.
func selectFounders(cfg Config, answers []*wire.FindResp, silent []string) ([]raft.Server, error) {
	if cfg.Expect == 0 {
		if len(silent) > 0 {
			return nil, wire.Errorf(wire.Code_UNAVAILABLE, "no cluster was found; no answer from %s", describeMissing(silent))
		}
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "no node to join has a cluster yet")
	}
	servers := []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(cfg.ID), Address: raft.ServerAddress(cfg.Advertise)}}
	for _, a := range answers {
		if a.GetExpect() == 0 {
			continue // it joins once there is a cluster
		}
		if int(a.GetExpect()) != cfg.Expect {
			return nil, wire.Errorf(wire.Code_BAD_REQUEST, "node %s at %s expects %d nodes, this one %d: start all with the same number",
				a.GetName(), a.GetAddr(), a.GetExpect(), cfg.Expect)
		}
		if a.GetName() == cfg.Name {
			return nil, wire.Errorf(
				wire.Code_NAME_IN_USE,
				"the node at %s is named %q too: give each node a name of its own",
				a.GetAddr(),
				cfg.Name,
			)
		}
		voter := raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(a.GetNode()), Address: raft.ServerAddress(a.GetAddr())}
		servers = append(servers, voter)
	}
	if len(servers) < cfg.Expect {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "%d of %d expected nodes are here; missing: %s",
			len(servers), cfg.Expect, describeMissing(silent))
	}
	// The unresponsive addresses could be a live cluster, unless the responding
	// nodes are a majority of all known nodes.
	if known := len(servers) + len(silent); 2*len(servers) <= known {
		return nil, wire.Errorf(
			wire.Code_UNAVAILABLE,
			"a live cluster might be at the addresses that do not answer: %s",
			describeMissing(silent),
		)
	}
	slices.SortFunc(servers, func(a, b raft.Server) int { return strings.Compare(string(a.ID), string(b.ID)) })
	return servers, nil
}

// describeMissing lists the unresponsive addresses, with advice for the operator.
func describeMissing(silent []string) string {
	if len(silent) == 0 {
		return "name the addresses of the other nodes to join, or start further ones"
	}
	return strings.Join(silent, ", ") + ": start these nodes, or correct the addresses to join"
}

// bootstrap asks each of the servers for its bootstrap vote: its consent, which it gives to one node at a time, that
// this node creates the cluster. If all consent, bootstrap starts Raft with the first Config.Expect servers as voters.
// If a request fails, it releases the votes.
//
// The servers beyond the expected number must consent too. Otherwise they could form a second cluster while they are
// cut off from the first.
func (c *Cluster) bootstrap(ctx context.Context, servers []raft.Server) error {
	var ids []string
	for _, s := range servers {
		ids = append(ids, string(s.ID))
	}
	c.forming.Lock()
	defer c.forming.Unlock()
	granted, holder, err := c.record.GrantBootstrapVote(c.cfg.ID, ids)
	if err != nil {
		return err
	}
	if !granted {
		return wire.Errorf(wire.Code_UNAVAILABLE, "this node has given its bootstrap vote to node %s", holder)
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timings.Call)
	defer cancel()
	req := &wire.PledgeReq{Node: c.cfg.ID, Servers: ids, Level: wire.FeatureLevel}
	var asked []raft.Server
	for _, s := range servers {
		if string(s.ID) == c.cfg.ID {
			continue
		}
		asked = append(asked, s)
		resp, err := methodBootstrapVote.Call(ctx, c.cfg.Peers, string(s.Address), req)
		if err == nil && !resp.GetGranted() {
			err = wire.Errorf(wire.Code_UNAVAILABLE, "node %s has given its bootstrap vote to node %s", s.ID, resp.GetPledged())
		}
		if err == nil {
			err = checkFounder(string(s.ID), resp.GetLevel())
		}
		if err != nil {
			c.releaseBootstrapVotes(ctx, asked)
			return err
		}
	}
	if !c.knowsNoCluster() {
		return wire.Errorf(wire.Code_UNAVAILABLE, "a cluster has come up meanwhile")
	}
	err = c.group.Raft().BootstrapCluster(raft.Configuration{Servers: servers[:c.cfg.Expect]}).Error()
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return err
	}
	c.cfg.Log.Info("formed a cluster", "servers", ids[:c.cfg.Expect])
	if err == nil && c.cfg.Expect == 1 && c.cfg.Profile == ProfileLocal { // tests wait for each such start
		c.group.ElectFounder()
	}
	return nil
}

// releaseBootstrapVotes tells the given servers that this node's attempt to bootstrap has failed, so that they may
// consent to another node's attempt. This node releases its vote for itself last, because other nodes take that vote as
// a sign that the attempt is still running.
func (c *Cluster) releaseBootstrapVotes(ctx context.Context, asked []raft.Server) {
	for _, s := range asked {
		// If this request is lost, the voter finds out by querying this node (see
		// bootstrapVoteLapsed).
		_, _ = methodBootstrapVote.Call(ctx, c.cfg.Peers, string(s.Address), &wire.PledgeReq{Node: c.cfg.ID})
	}
	if err := c.record.ReleaseBootstrapVote(c.cfg.ID); err != nil {
		c.group.StopOnFatalError(err)
	}
}

// join asks the leader to add this node to the Raft configuration, or to update its address, and then records the
// cluster's id in the data directory. found is the discovery response of any member of the cluster.
func (c *Cluster) join(ctx context.Context, found *wire.FindResp) error {
	if err := cmp.Or(c.cell.checkJoin(found), c.Levels.prepare(found.GetLevel())); err != nil {
		return err
	}
	addr := cmp.Or(found.GetLeaderAddr(), found.GetAddr())
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timings.Call)
	defer cancel()
	req := &wire.JoinReq{
		Node:  c.cfg.ID,
		Name:  c.cfg.Name,
		Addr:  c.cfg.Advertise,
		Voter: c.cfg.Voter,
		Fresh: !c.hadState && !c.record.IsMember(),
		Level: wire.FeatureLevel,
	}
	resp, err := methodJoin.Call(ctx, c.cfg.Peers, addr, req)
	var refusal *wire.Error
	if errors.As(err, &refusal) && refusal.Code == wire.Code_NOT_LEADER && refusal.Leader != "" {
		resp, err = methodJoin.Call(ctx, c.cfg.Peers, refusal.Leader, req)
	}
	if errors.As(err, &refusal) && refusal.Code == wire.Code_NOT_LEADER && refusal.Leader == "" {
		return wire.Errorf(
			wire.Code_NOT_LEADER,
			"the cluster at %s has no leader, and waits for a majority of intact voters: start those that are down",
			addr,
		)
	}
	if err != nil {
		return err
	}
	return c.record.SetCluster(resp.GetClusterId(), resp.GetLogId())
}

// WaitReady blocks until the cluster has an id, this node is in it, and it knows a leader.
// If ctx ends first, the error names the missing condition. It also fails if the cluster
// refuses this node permanently (NOT_AUTHORISED, WRONG_CLUSTER, WRONG_VERSION).
func (c *Cluster) WaitReady(ctx context.Context) error {
	for {
		if c.ctx.Err() != nil {
			return group.ErrClosing()
		}
		id, _ := c.Leader()
		// Wait until membership is recorded, so that a later start can distinguish
		// a lost log from a new node.
		if c.record.HasFinalID() && c.record.IsMember() && id != "" && c.inConfiguration() && (id != c.cfg.ID || c.IsLeader()) {
			return nil
		}
		if why := c.settled.lastError(); isPermanentRefusal(why) {
			return why
		}
		if err := env.Sleep(ctx, c.cfg.Clock, readyPoll); err != nil {
			return errors.Join(c.NotReadyReason(), err)
		}
	}
}

// NotReadyReason returns the reason why this node is not ready yet, for example missing nodes.
func (c *Cluster) NotReadyReason() error {
	if c.group.DiskState() == wire.DiskFull {
		return wire.Errorf(wire.Code_UNAVAILABLE, "its disk is full: enlarge the disk, or delete other files there")
	}
	if why := cmp.Or(c.timeKeeper.pendingError(), c.cell.addWait.lastError(), c.settled.lastError()); why != nil {
		return why
	}
	if id, _ := c.Leader(); id == c.cfg.ID {
		return wire.Errorf(wire.Code_UNAVAILABLE, "it was elected, and still applies its log")
	}
	return wire.Errorf(wire.Code_UNAVAILABLE, "no leader was heard; are a majority of the servers running?")
}
