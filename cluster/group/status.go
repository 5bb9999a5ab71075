package group

import (
	"context"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/cluster/internal/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// serverStatus is what another server has reported about itself. The leader uses it to decide whether the server can be
// given a vote or the leadership.
type serverStatus struct {
	id      string
	willing bool
	// starting is true until the server's node serves. Its start may still fail.
	starting bool
	// stopping is true if the server is shutting down, or leaving the cluster.
	stopping bool
	// fresh is true if the server started with an empty disk, and the cluster has not had all its voters since. Such a
	// server was probably started to replace a lost voter.
	fresh bool
	// behind is the number of committed entries that the server's log lacks.
	behind uint64
	// last is the index of the last entry in the server's log.
	last uint64
	disk wire.DiskState
	// outOfContact is true if the server has lost its link with the leader, and has no links with a majority of the
	// voters either. It must then not be given the leadership.
	outOfContact bool
	// isCopy is the server's Group.IsCopy.
	isCopy bool
}

// caughtUp reports whether the server's log is recent enough: a lagging voter delays every
// commit that needs it.
func (w serverStatus) caughtUp() bool { return w.behind <= promoteBehindMax && !w.isCopy }

// isReady reports whether the group can rely on the server for a quorum.
func (w serverStatus) isReady() bool { return !w.starting && w.caughtUp() }

// requestStatus requests a server's status. It fails if the server does not respond, or another
// node responds at its address.
func (g *Group) requestStatus(ctx context.Context, s Server) (serverStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, g.cfg.Timings.Call)
	defer cancel()
	commit := g.raft.CommitIndex() // read before the call: the server need not have later commits
	resp, err := g.cfg.Find(ctx, s.Addr)
	if err != nil {
		return serverStatus{}, err
	}
	if resp.GetNode() != s.ID {
		return serverStatus{}, wire.Errorf(wire.Code_UNAVAILABLE, "node %s answers where server %s was", resp.GetNode(), s.ID)
	}
	return serverStatus{
		willing:      resp.GetVotes(),
		starting:     resp.GetStarting(),
		stopping:     resp.GetStopping(),
		fresh:        resp.GetFresh(),
		behind:       commit - min(commit, resp.GetLast()),
		last:         resp.GetLast(),
		disk:         wire.DiskState(resp.GetDiskState()),
		id:           s.ID,
		outOfContact: resp.GetOutOfContact(),
		isCopy:       resp.GetCopy(),
	}, nil
}

// Server returns the server with the given id, or UNKNOWN_SERVER.
func (g *Group) Server(id string) (Server, error) {
	all := g.Servers()
	if i := slices.IndexFunc(all, func(s Server) bool { return s.ID == id }); i >= 0 {
		return all[i], nil
	}
	return Server{}, wire.Errorf(wire.Code_UNKNOWN_SERVER, "there is no server %s: `baton status --wide` lists them", id)
}

// SeemsAlive reports whether gossip knows a server to be alive. Without gossip it returns true.
func (g *Group) SeemsAlive(id string) bool {
	if g.cfg.Alive == nil {
		return true
	}
	alive, known := g.cfg.Alive(id)
	return known && alive
}

// statusResponse is a server's status, or the error of the request for it.
type statusResponse struct {
	Server
	serverStatus
	zone string
	err  error
}

// isSpare reports whether the server has no vote, has responded, is willing to vote, and can store entries.
func (s statusResponse) isSpare() bool {
	return !s.Voter && s.err == nil && s.willing && s.disk != wire.DiskFull
}

// serversWithZones returns each server of the Raft configuration with its zone. It sends no request, so the status
// fields of the results are zero.
func (g *Group) serversWithZones() (out []statusResponse) {
	for _, s := range g.Servers() {
		out = append(out, statusResponse{Server: s, zone: g.cfg.Zone(s.ID)})
	}
	return out
}

// requestStatuses requests the status of all servers in parallel, with a timeout of twice Timings.Heartbeat, and
// returns one element for each server of the Raft configuration. This node is not asked, and has a zero status. A
// server that gossip reports as dead is not asked either, and has the error transport.ErrAway.
func (g *Group) requestStatuses(ctx context.Context) []statusResponse {
	ctx, cancel := context.WithTimeout(ctx, 2*g.cfg.Timings.Heartbeat)
	defer cancel()
	out := g.serversWithZones()
	var wg sync.WaitGroup
	for i := range out {
		a := &out[i]
		switch {
		case a.ID == g.cfg.ID:
		case g.SeemsDead(a.ID):
			a.err = transport.ErrAway
		default:
			wg.Go(func() { a.serverStatus, a.err = g.requestStatus(ctx, a.Server) })
		}
	}
	wg.Wait()
	return out
}

// SeemsDead reports whether gossip knows a node to be dead.
func (g *Group) SeemsDead(id string) bool {
	if g.cfg.Alive == nil {
		return false
	}
	alive, known := g.cfg.Alive(id)
	return known && !alive
}

// ServerAddr implements raft.ServerAddressProvider.
func (g *Group) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	if string(id) == g.cfg.ID {
		return raft.ServerAddress(g.cfg.Advertise), nil // the address that this node states
	}
	return transport.Address(id), nil
}
