package repair

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/database"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/net/peer"
	"github.com/baton-cluster/baton/internal/wire"
)

// methodHash returns the state hash at an index, or RETRY.
var methodHash = peer.Method[uint64, uint64]{Name: "scrub.hash", ServedBy: peer.NodeOfOwnCell}

// repairPoll is the time between two requests for an audit's progress, and the time that other nodes get to apply an entry.
const repairPoll = time.Second

// repairer compares the state of a running node with that of the other servers, and replaces its database by theirs.
type repairer struct {
	cfg Config
}

// otherServers returns the other servers that may be alive, the leader last.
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

// compareHashes returns an error if a majority of the voters, and at least two, agree on another state hash than this
// node's. It also returns these voters.
func (r *repairer) compareHashes(ctx context.Context) ([]group.Server, error) {
	own, index, _ := r.cfg.FSM.HashAt(0)
	voters := slices.DeleteFunc(r.cfg.Group.Servers(), func(s group.Server) bool { return !s.Voter })
	if len(voters) < 2 || env.Sleep(ctx, r.cfg.Clock, repairPoll) != nil {
		return nil, nil
	}
	byHash := map[uint64][]group.Server{}
	for _, s := range slices.DeleteFunc(r.otherServers(), func(s group.Server) bool { return !s.Voter }) {
		call, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
		hash, err := methodHash.Call(call, r.cfg.Peers, s.Addr, index)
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

// findIntactServer has the other servers audit their rows, one after the other. It returns the first that finds nothing.
func (r *repairer) findIntactServer(ctx context.Context) []group.Server {
	token := rand.Text()
	for _, s := range r.otherServers() {
		var audit Audit
		for err := error(nil); err == nil && !audit.Done; {
			call, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
			audit, err = MethodAudit.Call(call, r.cfg.Peers, s.Addr, token)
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

// replaceDatabase replaces the database by that of the first source which sends one, and returns its address. The node
// serves meanwhile. Log and vote stay, and so does the former database until the new one has caught up.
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
	return from, r.cfg.Group.TakeSnapshot() // the newest has the damaged files too
}

// noRoomError says that a snapshot of the given size does not fit the disk.
type noRoomError struct {
	error
	bytes uint64
}

// stepAsideIfNoRoom keeps a node whose state is wrong from serving, if err says that its repair must wait for room.
func (r *repairer) stepAsideIfNoRoom(err error) {
	if noRoom, ok := errors.AsType[noRoomError](err); ok {
		r.cfg.AwaitRoom(noRoom.bytes)
	}
}

func (r *repairer) replaceFrom(ctx context.Context, addr string) error {
	in, err := openRemoteSnapshot(ctx, r.cfg.Peers, addr, max(r.cfg.Group.SnapshotEnd().Index, 1))
	if err != nil {
		return err
	}
	next, err := r.cfg.FSM.ReceiveReplacement(in, in.meta.Index)
	if errors.Is(err, database.ErrNoRoom) {
		return noRoomError{err, uint64(in.meta.Size)}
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
