package operator

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// serverByName finds a server by its node's name or id.
func (o *Operator) serverByName(name string) (string, error) {
	for _, w := range o.cfg.Roster.Workers() {
		if w.GetName() == name {
			return w.GetId(), nil
		}
	}
	for _, s := range o.cfg.Group.Servers() {
		if s.ID == name {
			return name, nil
		}
	}
	return "", wire.Errorf(wire.Code_UNKNOWN_SERVER, "the cluster has no server %q: `baton raft peers` lists them", name)
}

func (o *Operator) promote(ctx context.Context, req admin.NodeRef) (admin.ServerChange, error) {
	id, err := o.serverByName(req.Node)
	if err != nil {
		return admin.ServerChange{}, err
	}
	return admin.ServerChange{Node: o.cfg.Roster.Name(id)}, o.cfg.Group.Promote(ctx, id)
}

func (o *Operator) replace(ctx context.Context, req admin.ReplaceRequest) (admin.ServerChange, error) {
	id, err := o.serverByName(req.Node)
	if err != nil {
		return admin.ServerChange{}, err
	}
	with := ""
	if req.With != "" {
		if with, err = o.serverByName(req.With); err != nil {
			return admin.ServerChange{}, err
		}
	}
	heir, err := o.cfg.Group.Replace(ctx, id, with)
	return admin.ServerChange{Node: o.cfg.Roster.Name(id), Heir: o.cfg.Roster.Name(heir)}, err
}

// removeServer takes a server out of raft's configuration and, where nothing is
// left of it, its worker out of the table.
func (o *Operator) removeServer(ctx context.Context, req admin.RemoveRequest) (admin.ServerChange, error) {
	var row *wire.WorkerRow
	id := req.Node // of a leaving node, which may ask again after it was removed
	if !req.Leaving {
		var err error
		if id, err = o.serverByName(req.Node); err != nil {
			return admin.ServerChange{}, err
		}
	}
	owned := false
	o.cfg.State.View(func(st *store.Store) {
		row = st.Worker(id)
		owned = st.Owns(id)
	})
	if req.Leaving && owned {
		return admin.ServerChange{}, wire.Errorf(wire.Code_SESSIONS_LEFT, "node %s owns sessions still", o.cfg.Roster.Name(id))
	}
	change := admin.ServerChange{Node: o.cfg.Roster.Name(id)}
	if err := o.cfg.Group.Remove(ctx, id, req.Leaving); err != nil || row == nil {
		return change, err
	}
	res, err := o.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_RemoveWorker{RemoveWorker: &wire.RemoveWorker{
		Id: id, Incarnation: row.GetIncarnation(),
	}}})
	// The server is out, whatever becomes of its worker: that is fenced, its sessions find
	// other owners, and RemoveStaleWorkers takes it off the table.
	if err != nil || res[0].GetCode() != wire.Code_OK {
		o.cfg.Log.Info("a removed server's worker stays in the table until it owns nothing", "id", id, "err", err, "results", res)
	}
	return change, nil
}

// fenceTime bounds an operator's fence. It exceeds the longest lease plus the longest wait
// after a change of the voters.
const fenceTime = 15 * time.Second

// forgetEvery is how often a leader looks for workers that were replaced.
const forgetEvery = 2 * time.Second

// RemoveStaleWorkers runs while this node leads. It removes workers from the table that are
// fenced, own nothing and are no servers any more, such as that of a node whose data
// directory was wiped. (A removed server that comes back joins again.) Counting them
// would make a healthy cluster look degraded.
func (o *Operator) RemoveStaleWorkers(ctx context.Context) {
	for env.Sleep(ctx, o.cfg.Clock, forgetEvery) == nil {
		servers := map[string]bool{}
		for _, s := range o.cfg.Group.Servers() {
			servers[s.ID] = true
		}
		if !servers[o.cfg.ID] {
			continue // the configuration is not available at the moment
		}
		var gone []*wire.Command
		o.cfg.State.View(func(st *store.Store) {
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
		if _, err := o.cfg.Group.ProposeWait(ctx, gone...); err != nil {
			o.cfg.Log.Debug("workers that were replaced stay in the table", "err", err) // until the next look
		}
	}
}

// leaveByName has a node leave and stop.
func (o *Operator) leaveByName(ctx context.Context, req admin.NodeRef) (admin.ServerChange, error) {
	if req.Node != "" && req.Node != o.cfg.Name && req.Node != o.cfg.ID {
		w, err := o.cfg.Roster.Find(req.Node)
		if err != nil {
			return admin.ServerChange{}, err
		}
		out, err := callLeave.Call(ctx, o.cfg.Roster.Peers, mgmtAddr(w), admin.NodeRef{Node: w.GetId()})
		if silent := (*wire.Error)(nil); errors.As(err, &silent) && silent.Code == wire.Code_UNAVAILABLE {
			err = wire.Errorf(silent.Code, "%s; if the node is dead, take it out with `baton raft remove %s`", silent.Message, w.GetName())
		}
		return out, err
	}
	if err := o.cfg.Local.Leave(ctx); err != nil {
		return admin.ServerChange{}, err
	}
	return admin.ServerChange{Node: o.cfg.Name}, nil
}

// unregistered lists servers that have not registered a worker.
func (o *Operator) unregistered(servers []cluster.Server) (out []admin.NodeStatus) {
	for _, s := range servers {
		var row *wire.WorkerRow
		o.cfg.State.View(func(st *store.Store) { row = st.Worker(s.ID) })
		if row != nil {
			continue
		}
		ns := admin.NodeStatus{Name: s.ID, ID: s.ID, Roles: []string{"server"}, Voter: s.Voter, State: "joining"}
		host, port, err := net.SplitHostPort(s.Addr)
		if err == nil {
			number, _ := strconv.ParseUint(port, 10, 16)
			ns.Endpoint = admin.Endpoint{Host: host, MgmtHost: host, MgmtPort: int(number)}
		}
		out = append(out, ns)
	}
	return out
}

func (o *Operator) setActive(ctx context.Context, req admin.NodeRef) (struct{}, error) {
	return struct{}{}, o.setState(ctx, req, wire.WorkerState_WORKER_STATE_ACTIVE)
}

func (o *Operator) setState(ctx context.Context, req admin.NodeRef, state wire.WorkerState) error {
	w, err := o.cfg.Roster.Find(req.Node)
	if err != nil {
		return err
	}
	return o.proposeOne(ctx, &wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: &wire.SetWorkerState{
		Id: w.GetId(), State: state, By: req.By,
	}}}, fmt.Sprintf("node %s is fenced: it must register again first", req.Node))
}

func (o *Operator) fenceByName(ctx context.Context, req admin.NodeRef) (struct{}, error) {
	w, err := o.cfg.Roster.Find(req.Node)
	if err != nil {
		return struct{}{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, fenceTime)
	defer cancel()
	return struct{}{}, o.cfg.Director.Fence(ctx, w.GetId(), w.GetIncarnation())
}

func (o *Operator) transferLeader(ctx context.Context, _ admin.NodeRef) (struct{}, error) {
	return struct{}{}, o.cfg.Group.TransferLeadership(ctx)
}
