package incarnation

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/server/supervise"
)

// noticeInterval is how often the recipients of the death notice are updated. The voters
// change rarely.
const noticeInterval = 2 * time.Second

// ownNotice is the death notice that the supervisor sends when this process ends.
type ownNotice struct {
	mu     sync.Mutex
	notice supervise.Notice
}

// newNotice draws a secret for the next incarnation, gives the supervisor a notice with it,
// and returns its hash. The hash is registered in the log, so that other nodes can verify the
// notice.
func (k *Keeper) newNotice() (hash []byte) {
	d := lease.Death{Worker: k.cfg.ID}
	_, _ = rand.Read(d.Secret[:]) // rand.Read never fails
	k.own.mu.Lock()
	defer k.own.mu.Unlock()
	k.own.notice = supervise.Notice{Datagram: d.Encode(), To: k.noticeRecipients()}
	k.publishDeathNotice()
	return d.Hash()
}

// publishDeathNotice gives the notice to the supervisor. k.own.mu is held.
func (k *Keeper) publishDeathNotice() {
	hold := k.cfg.HoldNotice
	if hold == nil {
		hold = func(w supervise.Notice) {
			if err := supervise.Hold(w); err != nil {
				k.cfg.Log.Debug("no supervisor will report the end of this process", "err", err)
			}
		}
	}
	hold(k.own.notice)
}

// noticeRecipients returns the addresses of the other voters. One of them is the leader, or
// they elect a leader if this node was it.
func (k *Keeper) noticeRecipients() (to []string) {
	for _, s := range k.cfg.Group.Servers() {
		if s.Voter && s.ID != k.cfg.ID {
			to = append(to, s.Addr)
		}
	}
	return to
}

// logSupervisorChange logs a warning if the supervisor's state differs from last, and returns the state.
func (k *Keeper) logSupervisorChange(last supervise.State) supervise.State {
	state := supervise.Status()
	switch {
	case state == last:
	case state.Failure != "":
		k.cfg.Log.Warn(
			"the supervisor has ended and has no replacement: a failover of this node will wait for its lease",
			"err", state.Failure,
		)
	default:
		k.cfg.Log.Warn("the supervisor had ended, and was replaced", "replacements", state.Replaced)
	}
	return state
}

// updateRecipients keeps the recipients equal to the other voters until ctx ends. It also logs the
// loss of the supervisor.
func (k *Keeper) updateRecipients(ctx context.Context) {
	var supervisor supervise.State
	for env.Sleep(ctx, k.cfg.Clock, noticeInterval) == nil {
		supervisor = k.logSupervisorChange(supervisor)
		to := k.noticeRecipients()
		k.own.mu.Lock()
		if !slices.Equal(to, k.own.notice.To) {
			k.own.notice.To = to
			k.publishDeathNotice()
		}
		k.own.mu.Unlock()
	}
}
