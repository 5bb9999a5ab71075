package logins

import (
	"context"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/answers"
)

// busyWorker refuses the saves of some logins, as in an overload, and gives those that it commits the outcome in their user.
type busyWorker struct {
	shed      []string
	proposals [][]*wire.Command
}

func (*busyWorker) CheckAPIToken([]byte) *wire.Error { return nil }
func (*busyWorker) CountUnowned()                    {}

func (w *busyWorker) AdmitWrite(session string, _ wire.CallerKey) *wire.Error {
	if slices.Contains(w.shed, session) {
		return wire.Errorf(wire.Code_OVERLOADED, "busy")
	}
	return nil
}

func (w *busyWorker) Propose(_ context.Context, cmds ...*wire.Command) (results []*wire.Result, _ error) {
	w.proposals = append(w.proposals, cmds)
	for _, cmd := range cmds {
		results = append(results, &wire.Result{Reply: &wire.Reply{Code: wire.Code(wire.Code_value[cmd.GetSaveLogin().GetUser()])}})
	}
	return results, nil
}

func TestLeaderAdmitsEachSaveOfAProposal(t *testing.T) {
	worker := &busyWorker{shed: []string{"a", "c", "logout"}}
	s := New(Config{Worker: worker, Answers: answers.New(0), View: func(func(*state.Reader)) {}})
	req := &wire.LoginSavesReq{}
	for _, save := range []*wire.SaveLogin{
		{Session: "a", User: "OK"},
		{Session: "b", User: "CONDITION_FAILED"},
		{Session: "c", User: "OK"},
		{Session: "d", User: "SESSION_CLOSED"},
		{Session: "logout", LoadedUser: "ada"},
	} {
		req.Saves = append(req.Saves, &wire.Command{Kind: &wire.Command_SaveLogin{SaveLogin: save}})
	}
	resp, err := s.SaveAsLeader(t.Context(), req)
	var got []wire.Code
	for _, reply := range resp.GetReplies() {
		got = append(got, reply.GetCode())
	}
	want := []wire.Code{wire.Code_OVERLOADED, wire.LoginRefused, wire.Code_OVERLOADED, wire.LoginEnded, wire.Code_OK}
	if err != nil || !slices.Equal(got, want) || len(worker.proposals) != 1 || len(worker.proposals[0]) != 3 {
		t.Errorf("got %v, %v after the proposals %v; want %v", got, err, worker.proposals, want)
	}
	if wire.CodeOf(wire.CheckLevel(req, wire.OldestPeerLevel)) != wire.Code_UPGRADE_NOT_FINAL {
		t.Error("the request would be sent to a leader that does not know it")
	}
}
