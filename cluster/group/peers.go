package group

import (
	"context"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/transport"
	"github.com/baton-cluster/baton/internal/wire"
)

// wouldVote is what a server must be asked before it is given a vote, or leadership.
type wouldVote struct {
	willing bool
	fresh   bool    // it began without data, and no cluster has been complete with it
	behind  uint64  // entries that its log lacks
	last    uint64  // of its log
	slow    float64 // see raftlog.Guard.Slowness
}

// caughtUp: a voter that lags holds up every commit that needs it.
func (w wouldVote) caughtUp() bool { return w.behind <= promoteBehindMax }

// askServer asks a server itself. An error says that it does not answer, or that
// another node answers where it was.
func (g *Group) askServer(ctx context.Context, s Server) (wouldVote, error) {
	ctx, cancel := context.WithTimeout(ctx, g.cfg.Timings.Call)
	defer cancel()
	commit := g.raft.CommitIndex() // before the call: what is committed later it need not have
	resp, err := g.cfg.Find(ctx, s.Addr)
	if err != nil {
		return wouldVote{}, err
	}
	if resp.GetNode() != s.ID {
		return wouldVote{}, wire.Errorf(wire.Code_UNAVAILABLE, "node %s answers where server %s was", resp.GetNode(), s.ID)
	}
	return wouldVote{willing: resp.GetVotes(), fresh: resp.GetFresh(), behind: commit - min(commit, resp.GetLast()), last: resp.GetLast(), slow: float64(resp.GetDiskSlowness())}, nil
}

// Server returns the server with the given id, or UNKNOWN_SERVER.
func (g *Group) Server(id string) (Server, error) {
	all := g.Servers()
	if i := slices.IndexFunc(all, func(s Server) bool { return s.ID == id }); i >= 0 {
		return all[i], nil
	}
	return Server{}, wire.Errorf(wire.Code_UNKNOWN_SERVER, "there is no server %s: `baton raft peers` lists them", id)
}

// Alive is gossip's opinion, where there is gossip.
func (g *Group) Alive(id string) bool {
	if g.cfg.Alive == nil {
		return true
	}
	alive, known := g.cfg.Alive(id)
	return known && alive
}

// serverAnswer is what a server said when it was asked, or why it did not.
type serverAnswer struct {
	Server
	wouldVote
	err error
}

// askServers asks all servers at once, except those that gossip holds for dead. A server
// has the time of two heartbeats to answer. This node's own answer is that it votes.
func (g *Group) askServers(ctx context.Context) []serverAnswer {
	ctx, cancel := context.WithTimeout(ctx, 2*g.cfg.Timings.Heartbeat)
	defer cancel()
	var out []serverAnswer
	for _, s := range g.Servers() {
		out = append(out, serverAnswer{Server: s})
	}
	var wg sync.WaitGroup
	for i := range out {
		a := &out[i]
		switch {
		case a.ID == g.cfg.ID:
		case g.Dead(a.ID):
			a.err = transport.ErrAway
		default:
			wg.Go(func() { a.wouldVote, a.err = g.askServer(ctx, a.Server) })
		}
	}
	wg.Wait()
	return out
}

// Dead reports whether gossip knows a node to be dead.
func (g *Group) Dead(id string) bool {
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
