package unowned

import (
	"context"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/answers"
)

// ReadAtOnce serves a read under the leader's lease, without a message to any node (U3). It returns nil if the request needs
// Serve: this node has no lease, a command for the session is pending, or the request must write or wait.
func (s *Server) ReadAtOnce(req *wire.UnownedReq) *wire.UnownedResp {
	if s.cfg.Stamp == nil || !kv.IsRead(req.GetCall().GetMethod()) || !s.Accepts(req) {
		return nil
	}
	stamp, isCurrent := s.cfg.Stamp(req.GetSession())
	if !isCurrent || !s.hasValidToken(req) {
		return nil
	}
	return s.readKeysAtOnce(req, stamp)
}

// ReadConfirmed is ReadAtOnce without the lease. The caller must have caught up with the log after the request has arrived (U2).
func (s *Server) ReadConfirmed(req *wire.UnownedReq) *wire.UnownedResp {
	if !kv.IsRead(req.GetCall().GetMethod()) || !s.Accepts(req) || !s.hasValidToken(req) {
		return nil
	}
	return s.readKeysAtOnce(req, answers.Stamp{}) // no answer is remembered under that stamp
}

// catchUp returns when the replica has the latest state of a session, unless that is awake.
func (cfg *Config) catchUp(ctx context.Context, session string) error {
	if cfg.Stamp != nil {
		if _, isCurrent := cfg.Stamp(session); isCurrent {
			return nil
		}
	}
	return cfg.CatchUp(ctx)
}

func (s *Server) hasValidToken(req *wire.UnownedReq) (isValid bool) {
	s.cfg.View(func(st *state.Reader) {
		isValid = st.APITokenByHash(req.GetCall().GetCaller().GetTokenHash()) != nil && st.Cells().CheckServing() == nil
	})
	return isValid
}

// allKeys is a remembered reply to kv.all.
type allKeys struct {
	payload  []byte
	lastPush wire.PushCursor
}

func (s *Server) readKeysAtOnce(req *wire.UnownedReq, stamp answers.Stamp) *wire.UnownedResp {
	id, method, nowUS := req.GetSession(), req.GetCall().GetMethod(), s.cfg.LogTime()
	if known, _ := s.cfg.Answers.Recall(id, stamp, nowUS).(*allKeys); known != nil && method == kv.MethodAll {
		return newReadResponse(known.payload, known.lastPush)
	}
	if s.cfg.App.HasType(id) {
		return needsOwner()
	}
	a := attempt{cfg: &s.cfg, req: req, isCurrent: true}
	s.cfg.Answers.Load(req, a.look)
	if resp := a.refuseAbsent(); resp != nil {
		s.cfg.Answers.Drop(id)
		return resp
	}
	if a.found != asleep || nowUS >= a.session.quietUntilUS && method != kv.MethodPeek {
		return nil
	}
	resp := a.query()
	if method == kv.MethodAll && resp.GetReply().GetCode() == wire.Code_OK && stamp != (answers.Stamp{}) {
		all := &allKeys{resp.Reply.Payload, a.session.lastPush}
		s.cfg.Answers.Remember(id, answers.Answer{Stamp: stamp, UntilUS: a.session.quietUntilUS, Value: all, Bytes: cap(all.payload)})
	}
	return resp
}
