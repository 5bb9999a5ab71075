package group

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/cluster/contact"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// methodPing carries the pings with which servers check that they can reach each other in both directions (package
// contact). A ping uses the same connection as a follower's proposals, so it tests the path that they take. It is
// answered without queueing (Immediate), so that a backlog of proposals does not look like a closed port.
var methodPing = peer.Method[contact.Ping, contact.Pong]{Name: "contact.ping", ServedBy: peer.NodeOfOwnCell, Immediate: true}

func (g *Group) newContactWatch() *contact.Watch {
	return contact.NewWatch(contact.Config{
		Applied: g.wait.index.Load,
		Self:    g.cfg.ID, Round: g.cfg.Timings.Heartbeat / 2, Facts: g.contactFacts, Ping: g.sendPing,
		DiskWait: func() time.Duration { return g.guard.OldestPendingWriteAge() },
		OnCutOff: g.cfg.OnIsolated, OnLateLeader: g.replaceLateLeader, Clock: g.cfg.Clock, Awake: g.cfg.Awake, Log: g.cfg.Log,
	})
}

// Contact returns the monitor that checks, by pings, whether this server and the leader can reach each other in both
// directions.
func (g *Group) Contact() *contact.Watch { return g.contact }

func (g *Group) contactFacts() contact.Facts {
	leader, _ := g.Leader()
	return contact.Facts{
		Leader: leader, Term: g.raft.CurrentTerm(), Voters: g.latestVoters(), LastContact: g.lastContact(),
		LastIndex: g.raft.LastIndex(), Commit: g.raft.CommitIndex(), DiskBusy: g.guard.OldestPendingWriteAge() > 0 || g.CannotAppend(),
		SyncTime: g.syncTime(), Traffic: g.trans.Traffic(),
	}
}

func (g *Group) sendPing(ctx context.Context, to string, ping contact.Ping) (contact.Pong, error) {
	if leader, addr := g.Leader(); to == leader { // the address of proposals, which may be newer than the configuration
		pong, err := methodPing.CallNode(ctx, g.cfg.Peers, to, addr, ping)
		if pong.DiskWait > g.cfg.Timings.Heartbeat/4 { // an idle follower would take its own disk for the better one
			g.disk.requestProbe()
		}
		return pong, err
	}
	return CallServer(ctx, g, to, methodPing, ping)
}

// syncTime returns how long a write to this server's disk takes at present. A disk that is short of space counts as the
// slowest, because this server would give the leadership back (transferLeadershipIfDiskLow).
func (g *Group) syncTime() time.Duration {
	if g.DiskState() != wire.DiskOK {
		return g.cfg.Timings.Stall
	}
	return max(g.guard.LastSyncTime(), g.guard.OldestPendingWriteAge())
}

// contactFaults returns a cut_off fault if this server's link with a working leader is broken in either direction, and
// otherwise nil. The text whyAlone is appended to the fault's message. If the whole group has no leader, LeaderFaults
// reports that instead.
func (g *Group) contactFaults(whyAlone string) []Fault {
	status := g.contact.Status()
	if !status.CutOff && status.Loss != contact.LostOutbound {
		return nil
	}
	return []Fault{{FaultCutOff, status.Loss.String() + ", so this node serves no clients (check its network and firewall)" + whyAlone}}
}

// IsOutOfContact reports whether this server has lost its link with a working leader, and does not exchange pings with
// a majority of the voters either. Such a server must not be given the leadership, because its election would fail.
func (g *Group) IsOutOfContact() bool {
	status := g.contact.Status()
	return status.CutOff && !status.HasMajority
}
