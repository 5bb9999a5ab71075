package logins

import (
	"context"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
)

// Serve has the leader of a login's cell serve an operation, without its sequel. It repeats the operation until the leader
// responds, and fails only if ctx ends first, or the node stops.
func (s *Service) Serve(ctx context.Context, op loginop.Op) (loginop.Result, error) {
	resp, err := s.cfg.SendToLeader(ctx, op.Req)
	return s.ResultOf(op, resp), err
}

// SaveTogether makes one attempt to commit saves of one sender and one cell in one proposal, and returns a result for each. A save
// whose result is zero may still take effect, and must be passed to Serve under the same idempotency key (P3).
func (s *Service) SaveTogether(ctx context.Context, saves []loginop.Op) []loginop.Result {
	req := &wire.LoginSavesReq{Caller: saves[0].Req.GetCall().GetCaller(), Saves: make([]*wire.Command, len(saves))}
	for i, op := range saves {
		req.Saves[i] = op.Req.GetLogin().GetChange()
	}
	var resp *wire.LoginSavesResp
	err := s.cfg.Cells.Follow(saves[0].Req.GetSession(), func(cell uint32) (_ uint32, _ bool, err error) {
		resp, err = s.cfg.SendSaves(ctx, cell, req)
		return 0, false, err
	})
	results := make([]loginop.Result, len(saves))
	if err == nil && len(resp.GetReplies()) == len(saves) {
		for i, reply := range resp.GetReplies() {
			results[i] = resultOf(saves[i], reply, resp.GetNode())
		}
	}
	return results
}

// ResultOf returns the result in the leader's response, which may be nil or empty.
func (*Service) ResultOf(op loginop.Op, resp *wire.UnownedResp) loginop.Result {
	res := resultOf(op, resp.GetReply(), resp.GetNode())
	res.Login, res.ProlongInUS, res.LeftUS = resp.GetLogin(), resp.GetProlongInUs(), resp.GetLeftUs()
	return res
}

// isAnswer reports whether a reply ends its request. It may be nil.
func isAnswer(reply *wire.Reply) bool {
	return reply != nil && reply.GetCode() != wire.Code_OTHER_CELL && reply.GetCode() != wire.Code_RETRY
}

func resultOf(op loginop.Op, reply *wire.Reply, leader string) loginop.Result {
	if !isAnswer(reply) {
		return loginop.Result{}
	}
	res, save := loginop.Result{Leader: leader}, op.Req.GetLogin().GetChange().GetSaveLogin()
	switch code := reply.GetCode(); {
	case code == wire.Code_OK:
		res.Outcome = loginop.Done
		_, res.Handle, _ = api.CutLoginID(op.Req.GetSession())
	case code == wire.LoginEnded:
		res.Outcome = loginop.Ended
	case code == wire.LoginRefused:
		res.Outcome = loginop.Refused
	case code == wire.Code_IDEMPOTENCY_KEY_REUSED && save != nil && save.Creates(): // another request has created the login
		res.Outcome = loginop.Refused
	case code == wire.SiteClosed:
		site, _, _ := api.CutLoginID(op.Req.GetSession())
		res.Err = wire.Errorf(
			wire.Code_CONDITION_FAILED,
			"site %[1]s is closed, because its former store may have had logouts since the last import: stop the site, and import "+
				"without the option live. Or run `baton logins reset %[1]s`, which ends all its logins",
			site,
		)
	default:
		res.Err = &wire.Error{Code: code, Message: reply.GetMessage()}
	}
	return res
}
