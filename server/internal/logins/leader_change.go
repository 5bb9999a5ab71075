package logins

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/handler"
)

// This file admits the changes of logins at the leader, and decides whether a save may evict. The store has all other rules.

// shortRoom is the part of state.Reader.LoginRoomUsed from which saves may evict at their first attempt. The leased reads of
// anonymous logins wait for such saves.
const shortRoom = 0.875

func (s *Service) change(ctx context.Context, req *wire.UnownedReq) (*wire.UnownedResp, error) {
	caller, change := req.GetCall().GetCaller(), req.GetLogin().GetChange()
	save := change.GetSaveLogin()
	err := s.cfg.Worker.CheckAPIToken(caller.GetTokenHash())
	if err == nil && save != nil && !save.IsLogout() {
		err = s.cfg.Worker.AdmitWrite(req.GetSession(), caller.Key())
	}
	if err != nil {
		return &wire.UnownedResp{Reply: handler.ErrorReply(err)}, nil
	}
	s.cfg.Answers.Drop(req.GetSession())
	if save != nil && save.GetImported() == nil { // an import evicts nothing
		return s.commitSave(ctx, save, caller.GetCredential())
	}
	return s.commit(ctx, change)
}

// commitSave lets a save evict anonymous logins if the room of the caller's token is short, or if the save does not fit otherwise.
func (s *Service) commitSave(ctx context.Context, save *wire.SaveLogin, token string) (*wire.UnownedResp, error) {
	used := s.roomUsed(token)
	if used < shortRoom {
		resp, err := s.commit(ctx, &wire.Command{Kind: &wire.Command_SaveLogin{SaveLogin: save}})
		code := resp.GetReply().GetCode()
		lacksRoom := code == wire.Code_QUOTA_EXCEEDED || code == wire.Code_BUDGET_EXCEEDED
		if !lacksRoom || s.roomUsed(token) == 0 {
			return resp, err
		}
	}
	save = proto.CloneOf(save)
	save.MayEvict = true
	return s.commit(ctx, &wire.Command{Kind: &wire.Command_SaveLogin{SaveLogin: save}})
}

func (s *Service) roomUsed(token string) (part float64) {
	s.cfg.View(func(st *state.Reader) { part = st.LoginRoomUsed(token) })
	return part
}

func (s *Service) commit(ctx context.Context, cmd *wire.Command) (*wire.UnownedResp, error) {
	results, err := s.cfg.Worker.Propose(ctx, cmd)
	if err != nil {
		return nil, err
	}
	switch res := results[0]; res.GetCode() {
	case wire.Code_OK:
		return &wire.UnownedResp{Reply: res.GetReply()}, nil
	case wire.Code_RETRY:
		return nil, wire.Errorf(res.GetCode(), "%s", handler.RefusalMessage(res.GetCode()))
	default:
		return &wire.UnownedResp{
			Reply: &wire.Reply{Code: res.GetCode(), Message: handler.RefusalMessage(res.GetCode())},
			Cell:  res.GetCell(),
		}, nil
	}
}
