package operator

import (
	"context"
	"slices"
	"sort"
	"sync"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/roster"
	"github.com/baton-cluster/baton/internal/wire"
)

// connMovesMax bounds the concurrent moves of one connection's sessions. Each move makes the
// same client open a stream to its target.
const connMovesMax = 32

// Connections lists this node's connections, oldest first.
func (o *Operator) Connections() []admin.ConnectionInfo {
	out := []admin.ConnectionInfo{}
	for _, c := range o.cfg.Local.Connections() {
		info := admin.ConnectionInfo{
			Node: o.cfg.Name, ID: c.ID, Remote: c.Remote.String(), ALPN: c.ALPN, Relay: c.Relayed, ZeroRTT: c.ZeroRTT, Resumed: c.Resumed,
			AgeUS: c.Age.Microseconds(), Sessions: c.Sessions,
			RTTUS: c.Stats.GetSmoothedRttUs(), MinRTTUS: c.Stats.GetMinRttUs(),
			BytesSent: c.Stats.GetBytesSent(), BytesReceived: c.Stats.GetBytesReceived(), PacketsLost: c.Stats.GetPacketsLost(),
		}
		if info.Sessions == nil {
			info.Sessions = []string{}
		}
		info.Identities = append([]string{}, c.Identities...)
		out = append(out, info)
	}
	return out
}

func (o *Operator) listConnections(ctx context.Context, f admin.ConnectionFilter) ([]admin.ConnectionInfo, error) {
	return o.listConnectionsOf(ctx, o.cfg.Roster.Workers(), f)
}

// listConnectionsOf merges the connections of the reachable nodes among workers.
func (o *Operator) listConnectionsOf(
	ctx context.Context,
	workers []*wire.WorkerRow,
	f admin.ConnectionFilter,
) ([]admin.ConnectionInfo, error) {
	only := ""
	if f.Node != "" {
		w, err := o.cfg.Roster.FindWorker(f.Node)
		if err != nil {
			return nil, err
		}
		only = w.GetId()
	}
	all, unreachable := roster.CallWorkers(ctx, o.cfg.Roster, workers, callConns, f)
	if _, answered := all[only]; only != "" && !answered {
		return nil, wire.Errorf(wire.Code_UNAVAILABLE, "node %s is unreachable: its connections are not known", f.Node)
	}
	if len(unreachable) > 0 {
		o.cfg.Log.Debug("connections of some nodes are not known", "nodes", unreachable)
	}
	out := []admin.ConnectionInfo{}
	for id, list := range all {
		if only == "" || id == only {
			out = append(out, list...)
		}
	}
	sort.Slice(out, func(i, j int) bool {
		return out[i].Node < out[j].Node || out[i].Node == out[j].Node && out[i].ID < out[j].ID
	})
	if out = out[:min(len(out), limitOrAll(f.Limit))]; len(out) > admin.ConnectionsListMax {
		return nil, wire.Errorf(
			wire.Code_TOO_MANY,
			"more than %d connections match: name a node or a session, or set a limit",
			admin.ConnectionsListMax,
		)
	}
	return out, nil
}

// localConnections returns this node's connections that f selects. It returns at most one more
// than admin.ConnectionsListMax, so that the response fits a frame.
func (o *Operator) localConnections(_ context.Context, f admin.ConnectionFilter) ([]admin.ConnectionInfo, error) {
	list := slices.DeleteFunc(o.Connections(), func(c admin.ConnectionInfo) bool {
		return f.Session != "" && !slices.Contains(c.Sessions, f.Session)
	})
	return list[:min(len(list), limitOrAll(f.Limit), admin.ConnectionsListMax+1)], nil
}

// migrateConnection forwards the request to the node that has the connection.
func (o *Operator) migrateConnection(ctx context.Context, req admin.ConnMoveReq) ([]admin.MigrationInfo, error) {
	w, err := o.cfg.Roster.FindWorker(req.Node)
	if err != nil {
		return nil, err
	}
	if w.GetId() == o.cfg.ID {
		return o.moveConnection(ctx, req)
	}
	ctx, cancel := withForwardTimeout(ctx)
	defer cancel()
	return callMoveConn.Call(ctx, o.cfg.Roster.Peers, mgmtAddr(w), req)
}

// moveConnection moves all sessions of one of this node's connections. Each is a separate
// move, because the sessions may have different owners and targets.
func (o *Operator) moveConnection(ctx context.Context, req admin.ConnMoveReq) ([]admin.MigrationInfo, error) {
	var sessions []string
	found := false
	for _, c := range o.cfg.Local.Connections() {
		if c.ID == req.ID {
			found, sessions = true, c.Sessions
		}
	}
	if !found {
		return nil, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"node %s has no connection %d, or not any more: `baton clients --connections` lists them",
			o.cfg.Name,
			req.ID,
		)
	}
	if req.Session != "" {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "name a connection or a session, not both")
	}
	out := make([]admin.MigrationInfo, len(sessions))
	slots := make(chan struct{}, connMovesMax)
	var wg sync.WaitGroup
	for i, id := range sessions {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			one := req.MigrateRequest
			one.Session = id
			out[i] = o.moveAndReport(ctx, one)
		})
	}
	wg.Wait()
	return out, nil
}

// moveAndReport moves a session, and returns a failure inside the MigrationInfo.
func (o *Operator) moveAndReport(ctx context.Context, req admin.MigrateRequest) admin.MigrationInfo {
	info, err := o.Migrate(ctx, req)
	code := wire.CodeOf(err)
	if err = admin.NoLeader(err); err != nil {
		info = admin.MigrationInfo{
			Session: req.Session,
			To:      req.To,
			State:   "Failed",
			Why:     err.Error(),
			Code:    wire.CodeOf(err).Label(),
			Steps:   []admin.MigrationStep{},
		}
		if code == wire.Code_UNAVAILABLE || code == wire.Code_DEADLINE_EXCEEDED {
			info.State = "Unknown" // the leader may have moved it before the connection failed
		}
	}
	return info
}
