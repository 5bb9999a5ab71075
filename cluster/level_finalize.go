package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster/group"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/store/state"
)

// An upgrade is finalized in two steps. Check changes nothing, and runs in all cells first. Complete then prepares a
// cell's servers, and raises its level.
//
// The first prepared server ends the way back, because the older build refuses its directory. From then on the upgrade
// has *begun*, and only a server with an older build can hold it up: different hashes and a silent minority no longer
// count, and each leader completes the upgrade by itself, in case the node that began it has died.

const (
	// levelTimeout bounds the request to one server.
	levelTimeout = 5 * time.Second
	// begunPoll is how often the leader of a cell below this build's level asks whether the upgrade has begun.
	begunPoll = 5 * time.Second
)

var methodLevel = peer.Method[*wire.LevelReq, *wire.LevelResp]{Name: "node.level", ServedBy: peer.NodeOfOwnCell}

// Readiness says whether a cell's upgrade may be finalized.
type Readiness struct {
	// From is the cell's feature level, and To that of its servers' build.
	From, To uint32
	// HasBegun is set if the older build can no longer return to this cell.
	HasBegun bool
	// Obstacle, if not nil, is the reason why the upgrade must not begin. It does not stop an upgrade that has begun.
	Obstacle *wire.Error
}

// Check runs on the leader, and changes nothing. It fails with WRONG_VERSION if the servers' builds have different
// levels. The obstacles are a server that does not respond, because it might return with an older build, and replicas
// that differ, because the new build may be the cause.
func (l *Levels) Check(ctx context.Context) (r Readiness, err error) {
	if err := l.group.Barrier(ctx); err != nil { // a server that has just started knows no hash before its next entry
		return r, err
	}
	err = l.group.Voters().WithChangeLock(func() error {
		r.From, r.To = l.applied.Load(), wire.FeatureLevel
		_, index, _ := l.hashAt(0)
		servers := l.callServers(ctx, &wire.LevelReq{HashIndex: index})
		r.HasBegun = r.From == r.To || servers.isAnyPrepared()
		if r.Obstacle = servers.findSilent(); r.Obstacle == nil && !r.HasBegun {
			r.Obstacle = servers.compareHashes(index)
		}
		return servers.checkBuilds(l.cfg.Name)
	})
	return r, err
}

// Complete raises the cell's feature level to that of this build. It runs on the leader, after Check has found no
// obstacle in any cell, or the upgrade has begun.
//
// It does without the servers that are silent, if a majority of the voters is prepared. Such a server ran the new build
// at the check. If it has gone back to the older build since, it stops at the first entry of the new level.
func (l *Levels) Complete(ctx context.Context) error {
	if l.applied.Load() == wire.FeatureLevel {
		return nil
	}
	return l.group.Voters().WithChangeLock(func() error {
		// The first round changes nothing: an older node may have joined since the check.
		for _, prepare := range []uint32{0, wire.FeatureLevel} {
			servers := l.callServers(ctx, &wire.LevelReq{Prepare: prepare})
			if err := cmp.Or(servers.checkBuilds(l.cfg.Name), servers.checkMajority()); err != nil {
				return err
			}
		}
		if err := l.prepare(wire.FeatureLevel); err != nil { // the majority may lack this server, whose log gets the entry first
			return err
		}
		raise := &wire.Command{Kind: &wire.Command_RaiseLevel{RaiseLevel: &wire.RaiseLevel{Level: wire.FeatureLevel}}}
		if _, err := l.group.ProposeWait(ctx, raise); err != nil {
			return err
		}
		l.cfg.Log.Info("the upgrade is final: older builds cannot return", "feature_level", wire.FeatureLevel)
		return nil
	})
}

// completeIfBegun completes an upgrade that has begun in any cell. It runs on the leader until its cell has this build's level.
func (l *Levels) completeIfBegun(ctx context.Context) {
	var reported wire.Code
	for l.applied.Load() < wire.FeatureLevel && env.Sleep(ctx, l.cfg.Clock, begunPoll) == nil {
		if !l.isOtherCellFinal() && !l.callServers(ctx, &wire.LevelReq{}).isAnyPrepared() {
			continue
		}
		if err := l.Complete(ctx); err != nil && ctx.Err() == nil && wire.CodeOf(err) != reported {
			reported = wire.CodeOf(err)
			l.cfg.Log.Warn("the upgrade is partly final, and cannot be completed yet", "why", err)
		}
	}
}

func (l *Levels) isOtherCellFinal() (yes bool) {
	l.view(func(st *state.Reader) {
		yes = slices.ContainsFunc(st.Cells().Others(), func(r *wire.CellRecord) bool { return r.GetFeatureLevel() >= wire.FeatureLevel })
	})
	return yes
}

func (l *Levels) serveLevel(ctx context.Context, req *wire.LevelReq) (*wire.LevelResp, error) {
	if err := l.prepare(req.GetPrepare()); err != nil {
		return nil, err
	}
	resp := &wire.LevelResp{Level: wire.FeatureLevel, Node: l.cfg.ID, Prepared: l.record.Level()}
	ctx, cancel := context.WithTimeout(ctx, levelTimeout/2) // a server that lags must still report its levels
	defer cancel()
	if index := req.GetHashIndex(); index != 0 && l.group.WaitApplied(ctx, index) == nil {
		if hash, _, isKnown := l.hashAt(index); isKnown {
			resp.Hash = &hash
		}
	}
	return resp, nil
}

// serverLevel is the response of one Raft server to methodLevel. resp is nil if the server is silent.
type serverLevel struct {
	name  string
	voter bool
	resp  *wire.LevelResp
}

type serverLevels []serverLevel

// callServers sends a request to all Raft servers, also to this one. It does so concurrently, because a server knows
// only its recent hashes.
func (l *Levels) callServers(ctx context.Context, req *wire.LevelReq) serverLevels {
	ctx, cancel := context.WithTimeout(ctx, levelTimeout)
	defer cancel()
	servers := l.group.Servers()
	all := make(serverLevels, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		all[i].voter = s.Voter
		l.view(func(st *state.Reader) { all[i].name = cmp.Or(st.Worker(s.ID).GetName(), s.ID) })
		wg.Go(func() {
			if resp, err := l.callServer(ctx, s, req); err == nil && resp.GetNode() == s.ID {
				all[i].resp = resp
			}
		})
	}
	wg.Wait()
	return all
}

func (l *Levels) callServer(ctx context.Context, s group.Server, req *wire.LevelReq) (*wire.LevelResp, error) {
	if s.ID == l.cfg.ID {
		return l.serveLevel(ctx, req)
	}
	return methodLevel.Call(ctx, l.cfg.Peers, s.Addr, req)
}

func (all serverLevels) isAnyPrepared() bool {
	return slices.ContainsFunc(all, func(s serverLevel) bool { return s.resp.GetPrepared() >= wire.FeatureLevel })
}

// checkBuilds returns WRONG_VERSION if a server runs a build of another feature level than this node, whose name is self.
func (all serverLevels) checkBuilds(self string) error {
	for _, s := range all {
		if s.resp == nil {
			continue
		}
		peerTooOld := checkBuild("node "+s.name, s.resp.GetLevel(), wire.FeatureLevel)
		selfTooOld := checkBuild("node "+self, wire.FeatureLevel, s.resp.GetLevel())
		if err := cmp.Or(peerTooOld, selfTooOld); err != nil {
			return err
		}
	}
	return nil
}

// findSilent returns UNAVAILABLE unless all servers have responded.
func (all serverLevels) findSilent() *wire.Error {
	if len(all) == 0 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "the servers are not known at the moment")
	}
	for _, s := range all {
		if s.resp == nil {
			return wire.Errorf(
				wire.Code_UNAVAILABLE,
				"node %s does not respond, and might return with an older build: start it, or take it out with `baton leave --dead %[1]s`",
				s.name,
			)
		}
	}
	return nil
}

// checkMajority returns UNAVAILABLE unless a majority of the voters has responded.
func (all serverLevels) checkMajority() error {
	voters, responding := 0, 0
	for _, s := range all {
		if s.voter {
			voters++
		}
		if s.voter && s.resp != nil {
			responding++
		}
	}
	if responding <= voters/2 {
		return wire.Errorf(wire.Code_UNAVAILABLE, "only %d of %d voters respond: start the others with the new build", responding, voters)
	}
	return nil
}

// compareHashes returns an error unless all servers, which must have responded, have the same hash at a log index.
func (all serverLevels) compareHashes(index uint64) *wire.Error {
	var hashes []string
	differ := false
	for _, s := range all {
		if s.resp.Hash == nil {
			return wire.Errorf(
				wire.Code_RETRY,
				"node %s lags, so its replica cannot be compared: retry when `baton status` is healthy",
				s.name,
			)
		}
		hashes = append(hashes, fmt.Sprintf("%s=%016x", s.name, s.resp.GetHash()))
		differ = differ || s.resp.GetHash() != all[0].resp.GetHash()
	}
	if !differ {
		return nil
	}
	slices.Sort(hashes)
	return wire.Errorf(
		wire.Code_CONDITION_FAILED,
		"the replicas differ at index %d (%s): go back to the former build, and then run `baton verify --deep`, which repairs a node that the others outvote",
		index,
		strings.Join(hashes, " "),
	)
}
