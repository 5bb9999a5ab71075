package logins

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// A store watches the logins of its WebSockets by checking them all every few seconds. A check reports only what it knows to have
// ended, so neither an outage nor a cell that is down closes a socket.

const (
	// checksAtOnce bounds the single reads of one request in each cell, and checkTimeout the time for all of them.
	checksAtOnce = 32
	checkTimeout = time.Second
)

// loginCheck is one login of a check. resp is nil until the leader has responded.
type loginCheck struct {
	user string
	req  *wire.UnownedReq
	resp *wire.UnownedResp
}

func (c *loginCheck) hasEnded() bool {
	reply := c.resp.GetReply()
	hasOtherUser := reply != nil && reply.GetCode() == wire.Code_OK && c.resp.GetLogin().GetUser() != c.user
	return hasOtherUser || reply.GetCode() == wire.LoginEnded
}

// FindEnded returns the indexes of the logins that are known to have ended, or to have another user.
func (s *Service) FindEnded(ctx context.Context, from loginop.Sender, logins []loginop.Watched) []int {
	checks := make([]*loginCheck, len(logins))
	for i, l := range logins {
		cookie := api.ParseCookie(l.Cookie)
		op := &wire.LoginOp{Verifier: cookie.Verifier, OnlyUser: true}
		checks[i] = &loginCheck{user: l.User, req: newRequest(from.Caller, loginID(from.Site, cookie.Handle), op)}
	}
	s.checkTogether(ctx, checks)
	s.checkOneByOne(ctx, checks)
	ended := []int{}
	for i, c := range checks {
		if c.hasEnded() {
			ended = append(ended, i)
		}
	}
	return ended
}

// checkTogether reads in one call those logins that this cell's leader can serve under its lease.
func (s *Service) checkTogether(ctx context.Context, checks []*loginCheck) {
	var leased []*loginCheck
	var reqs []*wire.UnownedReq
	for _, c := range checks {
		if s.cfg.Leased.MayBeLeased(c.req) {
			leased = append(leased, c)
			reqs = append(reqs, c.req)
		}
	}
	if len(reqs) == 0 {
		return
	}
	for i, resp := range s.cfg.Leased.ReadTogether(ctx, reqs) {
		if reply := resp.GetReply(); reply != nil && reply.GetCode() != wire.Code_OTHER_CELL {
			leased[i].resp = resp
		}
	}
}

// checkOneByOne reads the remaining logins. The cells do not wait for each other. The order is random, so that each login has
// its turn in some check even if the time is too short for all.
func (s *Service) checkOneByOne(ctx context.Context, checks []*loginCheck) {
	byCell := map[uint32][]*loginCheck{}
	for _, i := range rand.Perm(len(checks)) {
		if c := checks[i]; c.resp == nil {
			var cell uint32
			s.cfg.View(func(st *state.Reader) { cell, _ = st.Cells().CellOf(c.req.GetSession()) })
			byCell[cell] = append(byCell[cell], c)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var cells sync.WaitGroup
	for _, remaining := range byCell {
		cells.Go(func() {
			var reads errgroup.Group
			reads.SetLimit(checksAtOnce)
			for _, c := range remaining {
				reads.Go(func() (err error) {
					if ctx.Err() == nil {
						c.resp, err = s.cfg.SendToLeader(ctx, c.req)
					}
					return err
				})
			}
			_ = reads.Wait() // the next check reads those logins again
		})
	}
	cells.Wait()
}
