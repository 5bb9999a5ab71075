package operator

import (
	"context"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// releaseTimeout bounds one attempt to reach an owner, and releasePause lies between two attempts.
const (
	releaseTimeout = 2 * time.Second
	releasePause   = 50 * time.Millisecond
)

// releases waits for the owner of a session that a restore has replaced. Until that owner has applied the command, it
// answers queries from the ended session under its lease. So the operator gets no response earlier (P4).
type releases struct{ cfg *Config }

// await runs on the leader. It returns when the owner has noticed the end, or is fenced. owner may be nil.
func (r releases) await(ctx context.Context, session string, owner *wire.Owner) error {
	for {
		var w *wire.WorkerRow
		r.cfg.State.View(func(st *state.Reader) {
			if st.IsValidOwner(owner) {
				w = st.Worker(owner.GetWorker())
			}
		})
		if w == nil || r.request(ctx, w, admin.SessionRef{ID: session}) == nil {
			return nil
		}
		if env.Sleep(ctx, r.cfg.Clock, releasePause) != nil {
			return wire.Errorf(
				wire.Code_UNAVAILABLE,
				"the change of session %q is committed, but its owner %s has not confirmed it",
				session,
				w.GetName(),
			)
		}
	}
}

func (r releases) request(ctx context.Context, w *wire.WorkerRow, ref admin.SessionRef) (err error) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	if w.GetId() == r.cfg.ID {
		_, err = r.serve(ctx, ref)
	} else {
		_, err = callRelease.Call(ctx, r.cfg.Roster.Peers, mgmtAddr(w), ref)
	}
	return err
}

func (r releases) serve(ctx context.Context, ref admin.SessionRef) (struct{}, error) {
	err := r.cfg.CatchUp(ctx)
	if err == nil {
		r.cfg.Local.Release(ref.ID)
	}
	return struct{}{}, err
}
