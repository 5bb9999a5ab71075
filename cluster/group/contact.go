package group

import (
	"context"
	"errors"
	"slices"

	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/raft/contact"
)

// methodPing carries the pings with which servers check that they can reach each other in both directions (package
// contact). A ping uses the same connection as a follower's proposals, so it tests the path that they take. It is
// answered without queueing (Immediate), so that a backlog of proposals does not look like a closed port.
var methodPing = peer.Method[contact.Ping, contact.Pong]{Name: "contact.ping", ServedBy: peer.NodeOfOwnCell, Immediate: true}

func (g *Group) newContactWatch() *contact.Watch {
	return contact.NewWatch(contact.Config{
		Self: g.cfg.ID, Round: g.cfg.Timings.Heartbeat / 2, Facts: g.contactFacts, Ping: g.sendPing,
		OnCutOff: g.cfg.OnIsolated, HandOver: g.handOver, Clock: g.cfg.Clock, Log: g.cfg.Log,
	})
}

// Contact returns the monitor that checks, by pings, whether this server and the leader can reach each other in both
// directions.
func (g *Group) Contact() *contact.Watch { return g.contact }

func (g *Group) contactFacts() contact.Facts {
	leader, _ := g.Leader()
	return contact.Facts{
		Leader: leader, Term: g.raft.CurrentTerm(), Voters: g.latestVoters(), LastContact: g.raft.LastContact(),
		LastIndex: g.raft.LastIndex(), Commit: g.raft.CommitIndex(), DiskBusy: g.guard.OldestPendingWriteAge() > 0 || g.CannotAppend(),
	}
}

func (g *Group) sendPing(ctx context.Context, to string, ping contact.Ping) (contact.Pong, error) {
	if leader, addr := g.Leader(); to == leader { // the address of proposals, which may be newer than the configuration
		return methodPing.Call(ctx, g.cfg.Peers, addr, ping)
	}
	return CallServer(ctx, g, to, methodPing, ping)
}

// handOver transfers the leadership to one of the voters with the given ids. It is called when too few voters can
// connect to this leader. The next leader most likely cannot connect to this server either, so after a transfer
// handOver calls Config.OnIsolated, which makes this node's worker give up its sessions at once.
func (g *Group) handOver(ctx context.Context, successors []string) error {
	err := g.transferIf(ctx, func(s serverStatus) error {
		if !slices.Contains(successors, s.id) {
			return errors.New("it has no links with a majority of the voters")
		}
		return nil
	})
	if err == nil {
		g.cfg.OnIsolated()
	}
	return err
}

// contactFaults returns a cut_off fault if this server's link with a working leader is broken in either direction, and
// otherwise nil. The text whyAlone is appended to the fault's message. If the whole group has no leader, LeaderFaults
// reports that instead.
func (g *Group) contactFaults(whyAlone string) []Fault {
	status := g.contact.Status()
	if !status.CutOff && status.Loss != contact.LostOutbound {
		return nil
	}
	return []Fault{{FaultCutOff, status.Loss.String() + ", so this node serves no clients (is a firewall in the way?)" + whyAlone}}
}

// IsOutOfContact reports whether this server has lost its link with a working leader, and does not exchange pings with
// a majority of the voters either. Such a server must not be given the leadership, because its election would fail.
func (g *Group) IsOutOfContact() bool {
	status := g.contact.Status()
	return status.CutOff && !status.HasMajority
}
