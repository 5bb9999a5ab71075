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
	"github.com/baton-cluster/baton/store/state"
)

// findServer returns the id of the Raft server with the given node name or id.
func (o *Operator) findServer(name string) (string, error) {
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
	return "", wire.Errorf(wire.Code_UNKNOWN_SERVER, "the cluster has no server %q: `baton status` lists them", name)
}

func (o *Operator) promoteServer(ctx context.Context, req admin.NodeRef) (admin.ServerChange, error) {
	id, err := o.findServer(req.Node)
	if err != nil {
		return admin.ServerChange{}, err
	}
	return admin.ServerChange{Node: o.cfg.Roster.WorkerName(id)}, o.cfg.Group.PromoteToVoter(ctx, id)
}

func (o *Operator) replaceVoter(ctx context.Context, req admin.ReplaceRequest) (admin.ServerChange, error) {
	id, err := o.findServer(req.Node)
	if err != nil {
		return admin.ServerChange{}, err
	}
	with := ""
	if req.With != "" {
		if with, err = o.findServer(req.With); err != nil {
			return admin.ServerChange{}, err
		}
	}
	replacement, err := o.cfg.Group.ReplaceVoter(ctx, id, with)
	return admin.ServerChange{Node: o.cfg.Roster.WorkerName(id), Replacement: o.cfg.Roster.WorkerName(replacement)}, err
}

// removeServer removes a server from Raft's configuration, and deletes its worker if that owns
// no session.
func (o *Operator) removeServer(ctx context.Context, req admin.RemoveRequest) (admin.ServerChange, error) {
	var row *wire.WorkerRow
	id := req.Node // a leaving node sends its id, because it may retry after its removal
	if !req.Leaving {
		var err error
		if id, err = o.findServer(req.Node); err != nil {
			return admin.ServerChange{}, err
		}
	}
	owned := false
	o.cfg.State.View(func(st *state.Reader) {
		row = st.Worker(id)
		owned = st.OwnsAnySession(id)
	})
	if req.Leaving && owned {
		return admin.ServerChange{}, wire.Errorf(wire.Code_SESSIONS_LEFT, "node %s still owns sessions", o.cfg.Roster.WorkerName(id))
	}
	change := admin.ServerChange{Node: o.cfg.Roster.WorkerName(id)}
	if err := o.cfg.Group.RemoveServer(ctx, id, req.Leaving); err != nil || row == nil {
		return change, err
	}
	res, err := o.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_RemoveWorker{RemoveWorker: &wire.RemoveWorker{
		Id: id, Incarnation: row.GetIncarnation(),
	}}})
	// The server is removed in any case. If its worker remains, it will be fenced, lose its
	// sessions, and be deleted by RemoveStaleWorkers.
	if err != nil || res[0].GetCode() != wire.Code_OK {
		o.cfg.Log.Info("a removed server's worker stays in the table until it owns nothing", "id", id, "err", err, "results", res)
	}
	if req.Leaving { // the node still needs its certificate, and then calls retire itself
		return change, nil
	}
	return change, o.retire(ctx, id, change.Node)
}

// fenceTimeout bounds an operator's fence. It exceeds the longest lease plus the longest wait
// after a change of the voters.
const fenceTimeout = 15 * time.Second

// staleWorkerInterval is how often the leader runs the search of RemoveStaleWorkers.
const staleWorkerInterval = 2 * time.Second

// RemoveStaleWorkers runs while this node leads. It deletes workers that are fenced, own
// nothing and are not in Raft's configuration, such as the worker of a node whose data was
// wiped. They would make a healthy cluster appear degraded. A removed server that returns
// joins again.
func (o *Operator) RemoveStaleWorkers(ctx context.Context) {
	for env.Sleep(ctx, o.cfg.Clock, staleWorkerInterval) == nil {
		servers := map[string]bool{}
		for _, s := range o.cfg.Group.Servers() {
			servers[s.ID] = true
		}
		if !servers[o.cfg.ID] {
			continue // the configuration is not available at the moment
		}
		var gone []*wire.Command
		o.cfg.State.View(func(st *state.Reader) {
			for _, w := range st.Workers() {
				if w.GetState() != wire.WorkerState_WORKER_STATE_FENCED || servers[w.GetId()] || st.OwnsAnySession(w.GetId()) {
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
			o.cfg.Log.Debug("workers that were replaced stay in the table", "err", err) // the next round retries
		}
	}
}

// makeNodeLeave makes the named node leave the cluster and stop. An empty name means this node.
func (o *Operator) makeNodeLeave(ctx context.Context, req admin.NodeRef) (admin.ServerChange, error) {
	if req.Node != "" && req.Node != o.cfg.Name && req.Node != o.cfg.ID {
		w, err := o.cfg.Roster.FindWorker(req.Node)
		if err != nil {
			return admin.ServerChange{}, err
		}
		out, err := callLeave.Call(ctx, o.cfg.Roster.Peers, mgmtAddr(w), admin.NodeRef{Node: w.GetId()})
		if e := (*wire.Error)(nil); errors.As(err, &e) && e.Code == wire.Code_UNAVAILABLE {
			err = wire.Errorf(e.Code, "%s; if the node is dead, take it out with `baton leave --dead %s`", e.Message, w.GetName())
		}
		return out, err
	}
	if err := o.cfg.Local.Leave(ctx); err != nil {
		return admin.ServerChange{}, err
	}
	return admin.ServerChange{Node: o.cfg.Name}, o.retire(ctx, o.cfg.ID, o.cfg.Name)
}

// retire revokes the certificates of a node that an operator has taken out.
func (o *Operator) retire(ctx context.Context, id, name string) error {
	if err := o.cfg.Trust.Retire(context.WithoutCancel(ctx), id); err != nil {
		return wire.Errorf(
			wire.Code_CONDITION_FAILED,
			"node %s is out, but its certificates are still valid: run `baton lock-out %s` (%v)",
			name,
			name,
			err,
		)
	}
	return nil
}

// unregisteredNodes returns the status of the servers that have not registered a worker.
func (o *Operator) unregisteredNodes(servers []cluster.Server) (out []admin.NodeStatus) {
	for _, s := range servers {
		var row *wire.WorkerRow
		o.cfg.State.View(func(st *state.Reader) { row = st.Worker(s.ID) })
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

// undrainNode lets a node accept sessions again.
func (o *Operator) undrainNode(ctx context.Context, req admin.NodeRef) (struct{}, error) {
	w, err := o.cfg.Roster.FindWorker(req.Node)
	if err != nil {
		return struct{}{}, err
	}
	return struct{}{}, o.proposeOne(ctx, &wire.Command{Kind: &wire.Command_SetWorkerState{SetWorkerState: &wire.SetWorkerState{
		Id: w.GetId(), State: wire.WorkerState_WORKER_STATE_ACTIVE, By: req.By,
	}}}, fmt.Sprintf("node %s is fenced: it must register again first", req.Node))
}

func (o *Operator) fenceNode(ctx context.Context, req admin.NodeRef) (struct{}, error) {
	w, err := o.cfg.Roster.FindWorker(req.Node)
	if err != nil {
		return struct{}{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, fenceTimeout)
	defer cancel()
	return struct{}{}, o.cfg.Director.Fence(ctx, w.GetId(), w.GetIncarnation())
}

func (o *Operator) transferLeader(ctx context.Context, _ admin.NodeRef) (struct{}, error) {
	return struct{}{}, o.cfg.Group.TransferLeadership(ctx)
}
