package logins

import (
	"cmp"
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

// change serves one change. A save may evict anonymous logins if the room of the caller's token is short, or if it does not fit
// otherwise.
func (s *Service) change(ctx context.Context, caller *wire.ExternalCaller, change *wire.Command) (*wire.UnownedResp, error) {
	changes, isShort := []*wire.Command{change}, s.roomUsed(caller.GetCredential()) >= shortRoom
	results, err := s.commit(ctx, caller, changes, isShort)
	if err == nil && !isShort && s.needsEviction(caller, change, results[0]) {
		results, err = s.commit(ctx, caller, changes, true)
	}
	return respondTo(results, err)
}

// SaveAsLeader is ServeAsLeader for several saves, which share one proposal and nothing else. A save that needs a second
// proposal gets RETRY, so that the others need not wait for it.
func (s *Service) SaveAsLeader(ctx context.Context, req *wire.LoginSavesReq) (*wire.LoginSavesResp, error) {
	caller, saves := req.GetCaller(), req.GetSaves()
	isShort := s.roomUsed(caller.GetCredential()) >= shortRoom
	results, err := s.commit(ctx, caller, saves, isShort)
	if err != nil {
		return nil, err
	}
	resp := &wire.LoginSavesResp{Replies: make([]*wire.Reply, len(results)), Node: s.cfg.NodeID}
	for i, res := range results {
		if !isShort && s.needsEviction(caller, saves[i], res) {
			res = &wire.Result{Code: wire.Code_RETRY}
		}
		if resp.Replies[i] = replyOf(res); isAnswer(resp.Replies[i]) {
			s.cfg.Worker.CountUnowned()
		}
	}
	return resp, nil
}

// commit proposes those changes that it admits, and returns a result for each change. A refusal by the leader itself is the reply
// of a result that has no code.
func (s *Service) commit(ctx context.Context, caller *wire.ExternalCaller, changes []*wire.Command, mayEvict bool) ([]*wire.Result, error) {
	results, admitted := make([]*wire.Result, len(changes)), make([]*wire.Command, 0, len(changes))
	tokenErr := s.cfg.Worker.CheckAPIToken(caller.GetTokenHash())
	for i, change := range changes {
		save, err := change.GetSaveLogin(), tokenErr
		if err == nil && save != nil && !save.IsLogout() {
			err = s.cfg.Worker.AdmitWrite(save.GetSession(), caller.Key())
		}
		if err != nil {
			results[i] = &wire.Result{Reply: handler.ErrorReply(err)}
			continue
		}
		s.cfg.Answers.Drop(cmp.Or(save.GetSession(), change.GetEndLogin().GetSession(), change.GetProlongLogin().GetSession()))
		if mayEvict && canEvict(change) {
			change = proto.CloneOf(change) // an earlier attempt may still wait for the log
			change.GetSaveLogin().MayEvict = true
		}
		admitted = append(admitted, change)
	}
	if len(admitted) == 0 {
		return results, nil
	}
	committed, err := s.cfg.Worker.Propose(ctx, admitted...)
	if err != nil {
		return nil, err
	}
	for i := range results {
		if results[i] == nil {
			results[i], committed = committed[0], committed[1:]
		}
	}
	return results, nil
}

// canEvict reports whether a change is a save. An import evicts nothing.
func canEvict(change *wire.Command) bool {
	save := change.GetSaveLogin()
	return save != nil && save.GetImported() == nil
}

// needsEviction reports whether a change has found no room, which anonymous logins might give it.
func (s *Service) needsEviction(caller *wire.ExternalCaller, change *wire.Command, res *wire.Result) bool {
	lacksRoom := res.GetCode() == wire.Code_QUOTA_EXCEEDED || res.GetCode() == wire.Code_BUDGET_EXCEEDED
	return lacksRoom && canEvict(change) && s.roomUsed(caller.GetCredential()) > 0
}

func (s *Service) roomUsed(token string) (part float64) {
	s.cfg.View(func(st *state.Reader) { part = st.LoginRoomUsed(token) })
	return part
}

func replyOf(res *wire.Result) *wire.Reply {
	if code := res.GetCode(); code != wire.Code_OK {
		return &wire.Reply{Code: code, Message: handler.RefusalMessage(code)}
	}
	return res.GetReply()
}

// respondTo returns the response to a request that had one command, given the outcome of its proposal.
func respondTo(results []*wire.Result, err error) (*wire.UnownedResp, error) {
	if err != nil {
		return nil, err
	}
	reply := replyOf(results[0])
	if reply.GetCode() == wire.Code_RETRY {
		return nil, wire.Errorf(wire.Code_RETRY, "%s", reply.GetMessage())
	}
	return &wire.UnownedResp{Reply: reply, Cell: results[0].GetCell()}, nil
}
