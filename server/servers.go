package server

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/peer"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// serverByName finds a server by its node's name or id.
func (n *Node) serverByName(name string) (string, error) {
	for _, w := range n.roster.Workers() {
		if w.GetName() == name {
			return w.GetId(), nil
		}
	}
	for _, s := range n.cluster.Servers() {
		if s.ID == name {
			return name, nil
		}
	}
	return "", wire.Errorf(wire.Code_UNKNOWN_SERVER, "the cluster has no server %q: `baton raft peers` lists them", name)
}

func (n *Node) promote(ctx context.Context, req admin.NodeRef) (admin.ServerChange, error) {
	id, err := n.serverByName(req.Node)
	if err != nil {
		return admin.ServerChange{}, err
	}
	return admin.ServerChange{Node: n.roster.Name(id)}, n.cluster.Promote(ctx, id)
}

func (n *Node) replace(ctx context.Context, req admin.ReplaceRequest) (admin.ServerChange, error) {
	id, err := n.serverByName(req.Node)
	if err != nil {
		return admin.ServerChange{}, err
	}
	with := ""
	if req.With != "" {
		if with, err = n.serverByName(req.With); err != nil {
			return admin.ServerChange{}, err
		}
	}
	heir, err := n.cluster.Replace(ctx, id, with)
	return admin.ServerChange{Node: n.roster.Name(id), Heir: n.roster.Name(heir)}, err
}

// removeServer takes a server out of raft's configuration and, where nothing is
// left of it, its worker out of the table.
func (n *Node) removeServer(ctx context.Context, req admin.RemoveRequest) (admin.ServerChange, error) {
	var row *wire.WorkerRow
	id := req.Node // of a leaving node, which may ask again after it was removed
	if !req.Leaving {
		var err error
		if id, err = n.serverByName(req.Node); err != nil {
			return admin.ServerChange{}, err
		}
	}
	owned := false
	n.cluster.FSM().View(func(st *store.Store) {
		row = st.Worker(id)
		owned = st.Owns(id)
	})
	if req.Leaving && owned {
		return admin.ServerChange{}, wire.Errorf(wire.Code_SESSIONS_LEFT, "node %s owns sessions still", n.roster.Name(id))
	}
	change := admin.ServerChange{Node: n.roster.Name(id)}
	if err := n.cluster.Remove(ctx, id, req.Leaving); err != nil || row == nil {
		return change, err
	}
	res, err := n.cluster.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_RemoveWorker{RemoveWorker: &wire.RemoveWorker{
		Id: id, Incarnation: row.GetIncarnation(),
	}}})
	// The server is out, whatever becomes of its worker: that is fenced, its sessions find
	// other owners, and forgetGone takes it off the table.
	if err != nil || res[0].GetCode() != wire.Code_OK {
		n.cfg.Log.Info("a removed server's worker stays in the table until it owns nothing", "id", id, "err", err, "results", res)
	}
	return change, nil
}

// forgetEvery is how often a leader looks for workers that were replaced.
const forgetEvery = 2 * time.Second

// forgetGone runs while this node leads. It removes workers from the table that are
// fenced, own nothing and are no servers any more, such as that of a node whose data
// directory was wiped. (A removed server that comes back joins again.) Counting them
// would make a healthy cluster look degraded.
func (n *Node) forgetGone(ctx context.Context) {
	for env.Sleep(ctx, n.cfg.Clock, forgetEvery) == nil {
		servers := map[string]bool{}
		for _, s := range n.cluster.Servers() {
			servers[s.ID] = true
		}
		if !servers[n.id] {
			continue // the configuration is not available at the moment
		}
		var gone []*wire.Command
		n.cluster.FSM().View(func(st *store.Store) {
			for _, w := range st.Workers() {
				if w.GetState() != wire.WorkerState_WORKER_STATE_FENCED || servers[w.GetId()] || st.Owns(w.GetId()) {
					continue
				}
				gone = append(gone, &wire.Command{Kind: &wire.Command_RemoveWorker{RemoveWorker: &wire.RemoveWorker{
					Id: w.GetId(), Incarnation: w.GetIncarnation(),
				}}})
			}
		})
		if len(gone) == 0 {
			continue
		}
		if _, err := n.cluster.ProposeWait(ctx, gone...); err != nil {
			n.cfg.Log.Debug("workers that were replaced stay in the table", "err", err) // until the next look
		}
	}
}

const (
	// leaveEvery is how often a leaving node asks again.
	leaveEvery = 200 * time.Millisecond
	// leaveAnswer is how long the answer to an operator has to go out before the
	// node closes. If it is lost, the operator asks again, and there is no such node.
	leaveAnswer = 200 * time.Millisecond
)

// Leave gives up the node's place permanently: its sessions move to others, then its
// vote and its place in the cluster go, and its data directory cannot be used again.
// The node runs on, serving nothing, until it is closed. If ctx ends first the node is
// draining, and everything else is as before. After another error all is as before.
// NO_TARGET: there is no other node; QUORUM_AT_RISK: it is needed; JOB_NOT_DONE: its drain
// was cancelled, or no session could be moved for half a minute.
func (n *Node) Leave(ctx context.Context) error {
	if n.soleWorker() || len(n.cluster.Servers()) < 2 {
		return wire.Errorf(wire.Code_NO_TARGET, "node %s is the last of its cluster: stop it instead", n.cfg.Name)
	}
	drained := n.isDrained()
	err := n.leave(ctx, "leaving of "+n.cfg.Name)
	if err != nil && ctx.Err() == nil && !drained {
		n.undrain(ctx)
	}
	return err
}

// isDrained reports whether this node takes no sessions.
func (n *Node) isDrained() (yes bool) {
	n.cluster.FSM().View(func(st *store.Store) { yes = st.Worker(n.id).GetState() == wire.WorkerState_WORKER_STATE_DRAINING })
	return yes
}

// undrain ends the drain of a leave that was refused: an operator who reads that the node
// stays does not expect that it takes no sessions.
func (n *Node) undrain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOnTime)
	defer cancel()
	if _, err := n.setActive(ctx, admin.NodeRef{Node: n.id, By: n.cfg.Name + ", which may not leave"}); err != nil {
		n.cfg.Log.Warn("this node may not leave, and takes no sessions: run `baton undrain "+n.cfg.Name+"`", "err", err)
	}
}

// leave returns when the node is no longer in the cluster.
func (n *Node) leave(ctx context.Context, by string) error {
	// One that was removed, and has not heard of it, asks again: it has no sessions, and no
	// log that would take its drain.
	undrained := n.drainFor(ctx, by, false)
	if undrained != nil && (wire.CodeOf(undrained) != wire.Code_JOB_NOT_DONE || n.owned() > 0) {
		return undrained
	}
	since := n.cfg.Clock.Now()
	n.leaving.Store(true)
	n.cluster.DeclineVotes(true)
	body, err := json.Marshal(admin.RemoveRequest{Node: n.id, Leaving: true})
	if err != nil {
		return err
	}
	addrs := n.serverAddrs()
	for {
		err := n.askLeader(ctx, addrs, "raft-remove", body)
		switch code := wire.CodeOf(err); {
		case code == wire.Code_OK:
			if err := n.cluster.SetLeft(); err != nil {
				return err
			}
			leave, cancel := context.WithTimeout(context.WithoutCancel(ctx), handOnTime)
			defer cancel()
			if err := n.members.Leave(leave); err != nil {
				n.cfg.Log.Debug("gossip was not notified", "err", err)
			}
			n.left.Store(true)
			return nil
		case undrained != nil && (code == wire.Code_SESSIONS_LEFT || n.cfg.Clock.Now()-since >= drainStall):
			n.stay()
			return undrained // it is still in the cluster, or that does not answer
		case !code.Retryable() && code != wire.Code_SESSIONS_LEFT, n.ctx.Err() != nil,
			env.Sleep(ctx, n.cfg.Clock, leaveEvery) != nil:
			n.stay()
			return err
		}
	}
}

// stay ends a leave that led to nothing.
func (n *Node) stay() {
	n.leaving.Store(false)
	n.cluster.DeclineVotes(false)
	if n.worker.Incarnation() == 0 {
		n.keeper.NotifyFenced() // what came meanwhile was passed over
	}
}

// serverAddrs are the other servers' addresses.
func (n *Node) serverAddrs() (addrs []string) {
	for _, s := range n.cluster.Servers() {
		if s.ID != n.id {
			addrs = append(addrs, s.Addr)
		}
	}
	return addrs
}

// askLeader brings an admin call to a leader that is not this node: leadership is
// handed on first. It asks all that might know one, as a node that is no longer
// in the configuration hears of none.
func (n *Node) askLeader(ctx context.Context, addrs []string, name string, body []byte) (err error) {
	if n.cluster.IsLeader() {
		if err := n.cluster.TransferLeadership(ctx); err != nil {
			return err
		}
	}
	err = wire.Errorf(wire.Code_UNAVAILABLE, "no other server answers")
	for _, addr := range addrs {
		call, cancel := context.WithTimeout(ctx, removeTime)
		_, answer := n.peers.Call(call, addr, callForward+"/"+name, body)
		cancel()
		if peer.Unsent(answer) {
			continue // it is away, and something else may be at its address
		}
		err = answer
		if code := wire.CodeOf(err); !code.Retryable() || code == wire.Code_CHANGE_UNDER_WAY {
			return err
		}
	}
	return err
}

// removeTime bounds one request to be removed.
const removeTime = 10 * time.Second

// Left reports that the node has given up its place: see Leave.
func (n *Node) Left() bool { return n.left.Load() }

// leaveByName has a node leave and stop.
func (n *Node) leaveByName(ctx context.Context, req admin.NodeRef) (admin.ServerChange, error) {
	if req.Node != "" && req.Node != n.cfg.Name && req.Node != n.id {
		w, err := n.roster.Find(req.Node)
		if err != nil {
			return admin.ServerChange{}, err
		}
		var out admin.ServerChange
		body, err := json.Marshal(admin.NodeRef{Node: w.GetId()})
		if err == nil {
			body, err = n.peers.Call(ctx, mgmtAddr(w), callLeave, body)
		}
		if silent := (*wire.Error)(nil); errors.As(err, &silent) && silent.Code == wire.Code_UNAVAILABLE {
			err = wire.Errorf(silent.Code, "%s; if the node is dead, take it out with `baton raft remove %s`", silent.Message, w.GetName())
		}
		if err == nil {
			err = json.Unmarshal(body, &out)
		}
		return out, err
	}
	if err := n.Leave(ctx); err != nil {
		return admin.ServerChange{}, err
	}
	n.spawn(func() {
		_ = env.Sleep(n.ctx, n.cfg.Clock, leaveAnswer)
		go func() { _ = n.Close() }()
	})
	return admin.ServerChange{Node: n.cfg.Name}, nil
}

// unregistered lists servers that have not registered a worker.
func (n *Node) unregistered(servers []cluster.Server) (out []admin.NodeStatus) {
	for _, s := range servers {
		var row *wire.WorkerRow
		n.cluster.FSM().View(func(st *store.Store) { row = st.Worker(s.ID) })
		if row != nil {
			continue
		}
		ns := admin.NodeStatus{Name: s.ID, ID: s.ID, Roles: []string{"server"}, Voter: s.Voter, State: "joining"}
		host, port, err := net.SplitHostPort(s.Addr)
		if err == nil {
			ns.Endpoint = admin.Endpoint{Host: host, MgmtHost: host, MgmtPort: portOf(port)}
		}
		out = append(out, ns)
	}
	return out
}

func portOf(s string) int {
	p, _ := strconv.ParseUint(s, 10, 16)
	return int(p)
}
