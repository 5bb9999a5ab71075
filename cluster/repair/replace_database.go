package repair

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
)

// methodHash asks another node for its state hash at a log index. It fails with RETRY if that node has not applied the
// index yet, or no longer remembers the hash.
var methodHash = peer.Method[uint64, uint64]{Name: "scrub.hash", ServedBy: peer.NodeOfOwnCell}

// repairPoll is the interval at which a repair polls another node's audit. A repair also waits this long for other
// nodes to apply this node's newest entry, before it asks them for their hash or snapshot at that entry.
const repairPoll = time.Second

// repairer does the part of a Scrub's work that involves other servers. It compares this node's state hash with their
// hashes, and replaces this node's database with a copy from one of them.
type repairer struct {
	cfg Config
}

// otherServers returns the servers of the Raft group, without this node and without those that gossip reports as dead.
// The leader comes last, so that a repair puts its load on a follower if it can.
func (r *repairer) otherServers() []group.Server {
	others := slices.DeleteFunc(r.cfg.Group.Servers(), func(s group.Server) bool { return s.ID == r.cfg.ID || r.cfg.Group.SeemsDead(s.ID) })
	leader, _ := r.cfg.Group.Leader()
	if i := slices.IndexFunc(others, func(s group.Server) bool { return s.ID == leader }); i >= 0 {
		others[i], others[len(others)-1] = others[len(others)-1], others[i]
	}
	return others
}

func (r *repairer) serveHash(_ context.Context, index uint64) (uint64, error) {
	hash, _, ok := r.cfg.FSM.HashAt(index)
	if !ok || index == 0 {
		return 0, wire.Errorf(wire.Code_RETRY, "index %d is not applied here yet, or too long ago", index)
	}
	return hash, nil
}

// compareHashes asks the other voters for their state hash at this node's last applied index. If a majority of all
// voters agree on a hash that differs from this node's, it returns those voters, and an error that describes the
// difference. In all other cases it returns nil, nil: also if too few voters respond, or if there is only one voter.
func (r *repairer) compareHashes(ctx context.Context) ([]group.Server, error) {
	own, index, _ := r.cfg.FSM.HashAt(0)
	voters := slices.DeleteFunc(r.cfg.Group.Servers(), func(s group.Server) bool { return !s.Voter })
	if len(voters) < 2 || env.Sleep(ctx, r.cfg.Clock, repairPoll) != nil {
		return nil, nil
	}
	byHash := map[uint64][]group.Server{}
	for _, s := range slices.DeleteFunc(r.otherServers(), func(s group.Server) bool { return !s.Voter }) {
		call, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
		hash, err := methodHash.CallNode(call, r.cfg.Peers, s.ID, s.Addr, index)
		cancel()
		if err != nil {
			continue
		}
		if hash == own {
			break
		}
		if byHash[hash] = append(byHash[hash], s); len(byHash[hash]) > len(voters)/2 {
			return byHash[hash], fmt.Errorf("the state hash at index %d is %016x, and %016x on most voters", index, own, hash)
		}
	}
	return nil, nil
}

// findIntactServer asks the other servers, one after the other, to audit their databases, and waits for each result. It
// returns a slice with the first server whose audit finds no damage, or nil if there is no such server.
func (r *repairer) findIntactServer(ctx context.Context) []group.Server {
	token := rand.Text()
	for _, s := range r.otherServers() {
		var audit Audit
		for err := error(nil); err == nil && !audit.Done; {
			call, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
			audit, err = MethodAudit.CallNode(call, r.cfg.Peers, s.ID, s.Addr, token)
			cancel()
			if err == nil && !audit.Done {
				err = env.Sleep(ctx, r.cfg.Clock, repairPoll)
			}
		}
		if audit.Done && audit.Problem == "" {
			return []group.Server{s}
		}
	}
	return nil
}

// replaceDatabase replaces this node's database with a copy from another server, and returns that server's address. It
// tries the sources in order. The node goes on serving, and keeps its log and its vote. The former database stays in
// use until the copy has caught up with it. See Scrub for the steps.
func (r *repairer) replaceDatabase(ctx context.Context, sources []group.Server) (from string, err error) {
	release := r.cfg.Group.KeepLog()
	err = errors.New("no other node has the data: restore a backup")
	for _, s := range sources {
		if from, err = s.Addr, r.replaceFrom(ctx, s.Addr); err == nil {
			break
		}
	}
	release()
	if err != nil {
		return "", err
	}
	return from, r.cfg.Group.TakeSnapshot() // the former snapshot still links to the damaged files
}

// noSpaceError reports that the disk has too little free space for another node's snapshot. The field bytes is the
// snapshot's size.
type noSpaceError struct {
	error
	bytes uint64
}

// stepAsideIfNoSpace takes the error of a repair on a node whose state is wrong. If the repair has failed for lack of
// free space, it makes the node stop serving until the replacement fits the disk. It ignores all other errors.
func (r *repairer) stepAsideIfNoSpace(err error) {
	if noSpace, ok := errors.AsType[noSpaceError](err); ok {
		r.cfg.AwaitSpace(noSpace.bytes)
	}
}

// replaceFrom fetches the snapshot of the node at addr into a second database, brings that database up to date from
// this node's log, and switches to it. The caller keeps the log from being trimmed meanwhile.
func (r *repairer) replaceFrom(ctx context.Context, addr string) error {
	in, err := openRemoteSnapshot(ctx, r.cfg.Peers, addr, max(r.cfg.Group.SnapshotEnd().Index, 1))
	if err != nil {
		return err
	}
	next, err := r.cfg.FSM.ReceiveReplacement(in, in.meta.Index)
	if errors.Is(err, database.ErrNoSpace) {
		return noSpaceError{err, uint64(in.meta.Size)}
	}
	if err != nil {
		return err
	}
	defer next.Close()
	if err := r.cfg.Group.WaitApplied(ctx, next.Index()); err != nil {
		return err
	}
	return next.Install(group.AsApplied(r.cfg.RaftLog().GetStoredLog))
}
