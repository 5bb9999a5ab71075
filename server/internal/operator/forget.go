package operator

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// forgetInterval is how often the leader looks for nodes to forget.
const forgetInterval = 2 * time.Second

// forgetter removes servers that have no vote and stay dead, such as the nodes of a scale-in.
// RemoveStaleWorkers then deletes their workers. A forgotten node that returns joins again.
type forgetter struct {
	cfg *Config
	// deadSince holds, by id, since when gossip has reported a server as dead. A new leader counts
	// from the start of its term.
	deadSince map[string]time.Duration
}

// ForgetDeadNodes runs while this node leads. It removes each server that has no vote, owns no
// session, is fenced or has never registered, and has been dead for Config.ForgetAfter.
func (o *Operator) ForgetDeadNodes(ctx context.Context) {
	f := forgetter{cfg: &o.cfg}
	for env.Sleep(ctx, o.cfg.Clock, forgetInterval) == nil {
		for _, id := range f.findOverdue() {
			f.forget(ctx, id)
		}
	}
}

// findOverdue updates deadSince, and returns the non-voters that have been dead for long enough. The
// time as a dead voter counts.
func (f *forgetter) findOverdue() (ids []string) {
	now, dead := f.cfg.Clock.Now(), map[string]time.Duration{}
	after := f.cfg.Tuning.ReplaceDeadAfter(f.cfg.ForgetAfter)
	for _, s := range f.cfg.Group.Servers() {
		if alive, known := f.cfg.Alive(s.ID); alive || !known {
			continue
		}
		since, seen := f.deadSince[s.ID]
		if !seen {
			since = now
		}
		dead[s.ID] = since
		if !s.Voter && after >= 0 && now-since >= after {
			ids = append(ids, s.ID)
		}
	}
	f.deadSince = dead
	return ids
}

// forget removes a server, unless its worker is still in use. RemoveServer refuses a server that responds.
func (f *forgetter) forget(ctx context.Context, id string) {
	inUse := false
	f.cfg.State.View(func(st *state.Reader) {
		w := st.Worker(id)
		inUse = w != nil && w.GetState() != wire.WorkerState_WORKER_STATE_FENCED || st.OwnsAnySession(id)
	})
	if inUse {
		return
	}
	name := f.cfg.Roster.WorkerName(id)
	if err := f.cfg.Group.RemoveServer(ctx, id, false); err != nil {
		f.cfg.Log.Debug("a dead node cannot be forgotten yet", "name", name, "err", err) // the next round retries
		return
	}
	f.cfg.Log.Warn("forgot a dead node; it joins again if it returns", "name", name, "id", id,
		"dead_for", (f.cfg.Clock.Now() - f.deadSince[id]).Round(time.Second))
}
