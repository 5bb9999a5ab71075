package incarnation

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/lease"
	"github.com/baton-cluster/baton/internal/supervise"
)

// noticeEvery is how often a node looks whether other nodes are to get its notice of
// death: the voters change rarely.
const noticeEvery = 2 * time.Second

// will is this node's own notice of death.
type will struct {
	mu     sync.Mutex
	notice supervise.Notice
}

// newDeath draws the proof for the next incarnation, gives it to the supervisor, and
// returns its hash.
func (k *Keeper) newDeath() (hash []byte) {
	d := lease.Death{Worker: k.cfg.ID}
	_, _ = rand.Read(d.Secret[:]) // it never fails
	k.will.mu.Lock()
	defer k.will.mu.Unlock()
	k.will.notice = supervise.Notice{Datagram: d.Encode(), To: k.noticeTo()}
	k.hold()
	return d.Hash()
}

// hold gives the notice to the supervisor. k.will.mu is held.
func (k *Keeper) hold() {
	hold := k.cfg.HoldNotice
	if hold == nil {
		hold = func(w supervise.Notice) {
			if err := supervise.Hold(w); err != nil {
				k.cfg.Log.Debug("no supervisor will report the end of this process", "err", err)
			}
		}
	}
	hold(k.will.notice)
}

// noticeTo returns the addresses of the other voters: one of them leads, and the others
// elect if that was this node.
func (k *Keeper) noticeTo() (to []string) {
	for _, s := range k.cfg.Group.Servers() {
		if s.Voter && s.ID != k.cfg.ID {
			to = append(to, s.Addr)
		}
	}
	return to
}

// keepNotice follows the changes of the voters.
func (k *Keeper) keepNotice(ctx context.Context) {
	for env.Sleep(ctx, k.cfg.Clock, noticeEvery) == nil {
		to := k.noticeTo()
		k.will.mu.Lock()
		if !slices.Equal(to, k.will.notice.To) {
			k.will.notice.To = to
			k.hold()
		}
		k.will.mu.Unlock()
	}
}
