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

// ResultOf returns the result in the leader's response, which may be nil or empty.
func (*Service) ResultOf(op loginop.Op, resp *wire.UnownedResp) loginop.Result {
	reply := resp.GetReply()
	if reply == nil || reply.GetCode() == wire.Code_OTHER_CELL {
		return loginop.Result{}
	}
	res, save := loginop.Result{Leader: resp.GetNode()}, op.Req.GetLogin().GetChange().GetSaveLogin()
	switch code := reply.GetCode(); {
	case code == wire.Code_OK:
		res.Outcome, res.Login, res.ProlongInUS = loginop.Done, resp.GetLogin(), resp.GetProlongInUs()
		_, res.Handle, _ = api.CutLoginID(op.Req.GetSession())
	case code == wire.LoginEnded:
		res.Outcome = loginop.Ended
	case code == wire.LoginRefused:
		res.Outcome = loginop.Refused
	case code == wire.Code_IDEMPOTENCY_KEY_REUSED && save != nil && save.Creates(): // another request has created the login
		res.Outcome = loginop.Refused
	default:
		res.Err = &wire.Error{Code: code, Message: reply.GetMessage()}
	}
	return res
}
