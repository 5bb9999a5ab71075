package logins

import (
	"bytes"
	"context"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/answers"
	"github.com/baton-cluster/baton/worker/handler"
)

// This file reads a login from the leader's replica: under the leader's lease if no command for the login is pending (U3), and
// otherwise after Raft's read index.

const (
	// notedRoom is the part of state.Reader.LoginRoomUsed from which the loads of anonymous logins note their use. Before, no
	// load writes.
	notedRoom = 0.5
	// readAttemptsMax bounds the attempts of a read that finds its login timed out.
	readAttemptsMax = 3
	// fieldOverheadBytes is the memory of a remembered independent field, beside its data.
	fieldOverheadBytes = 64
)

// remembered is the value of a login's answers.Answer.
type remembered struct {
	login loginState
	// evictions is the stamp of wire.AnyAnonymousLogin. The answer for an anonymous login is valid only under both stamps.
	evictions answers.Stamp
}

// readUnderLease sends no message to any node. It returns nil if this node has no lease, a command for the login is pending, or
// the request must write or wait. Each stamp is taken before the read that it vouches for (U4).
func (s *Service) readUnderLease(req *wire.UnownedReq) *wire.UnownedResp {
	id := req.GetSession()
	stamp, isCurrent := s.cfg.Stamp(id)
	if !isCurrent || !s.hasValidToken(req) {
		return nil
	}
	nowUS := s.cfg.LogTime()
	a, _ := s.cfg.Answers.Recall(id, stamp, nowUS).(*remembered)
	var evictions answers.Stamp
	if a == nil || a.login.isAnonymous() { // a save that evicts it does not name it
		if evictions, isCurrent = s.cfg.Stamp(wire.AnyAnonymousLogin); !isCurrent {
			evictions = answers.Stamp{} // no stamp has the term 0
		}
	}
	if a == nil || a.login.isAnonymous() && a.evictions != evictions {
		a = &remembered{evictions: evictions}
		a.login = s.load(req, nowUS)
		s.remember(id, stamp, a)
	}
	mayBeEvicted := a.login.isAnonymous() && evictions == answers.Stamp{}
	if mayBeEvicted || s.mustNoteUse(&a.login, req.GetLogin(), nowUS) {
		return nil
	}
	return a.login.respond(req.GetLogin(), nowUS)
}

// ReadConfirmed is ReadAsLeader without the lease. The caller must have caught up with the log after the request has arrived.
func (s *Service) ReadConfirmed(req *wire.UnownedReq) *wire.UnownedResp {
	if req.GetLogin().GetChange() != nil || !s.hasValidToken(req) {
		return nil
	}
	nowUS := s.cfg.LogTime()
	login := s.load(req, nowUS)
	if s.mustNoteUse(&login, req.GetLogin(), nowUS) {
		return nil
	}
	return s.sign(login.respond(req.GetLogin(), nowUS))
}

func (s *Service) hasValidToken(req *wire.UnownedReq) (isValid bool) {
	s.cfg.View(func(st *state.Reader) {
		isValid = st.APITokenByHash(req.GetCall().GetCaller().GetTokenHash()) != nil && st.Cells().CheckServing() == nil
	})
	return isValid
}

func (s *Service) remember(id string, stamp answers.Stamp, a *remembered) {
	stored := a.login.stored
	switch size := stored.Bytes() + len(stored.GetFields())*fieldOverheadBytes; {
	case stored == nil:
		s.cfg.Answers.Drop(id)
	case s.cfg.Answers.Accepts(id, size):
		a.login = a.login.clone()
		s.cfg.Answers.Remember(id, answers.Answer{Stamp: stamp, UntilUS: a.login.timeoutUS, Value: a, Bytes: size})
	}
}

// mustNoteUse reports whether a read at the log time nowUS must first record that an anonymous login is in use.
func (s *Service) mustNoteUse(l *loginState, op *wire.LoginOp, nowUS uint64) bool {
	isLoad := !op.GetProlong() && !op.GetOnlyUser() && !op.GetIsMatch()
	return isLoad && l.isAnonymous() && nowUS >= l.useDueUS && l.admits(op) && s.roomUsed(l.token) >= notedRoom
}

// loginState is what a replica says about a login.
type loginState struct {
	stored   *wire.StoredLogin // nil if this cell has no such login
	verifier []byte
	epoch    uint64
	// renewalDueUS is the log time from which a prolonging must write.
	renewalDueUS uint64
	// timeoutUS is a log time before which hasTimedOut stays false.
	timeoutUS   uint64
	hasTimedOut bool
	// For an anonymous login: the token that has created it, and state.Reader.UseDueUS.
	token    string
	useDueUS uint64

	isSiteClosed bool
	isElsewhere  bool
	cell         uint32 // the cell to try next
}

func (s *Service) load(req *wire.UnownedReq, nowUS uint64) (l loginState) {
	s.cfg.Answers.Load(req, func() { s.cfg.View(func(st *state.Reader) { l = loadLogin(st, req.GetSession(), nowUS) }) })
	return l
}

func loadLogin(st *state.Reader, id string, nowUS uint64) (l loginState) {
	if st.IsSiteClosed(id) {
		return loginState{isSiteClosed: true}
	}
	s := st.Header(id)
	if s == nil {
		l.cell, l.isElsewhere = st.Cells().OtherCellOf(id)
		return l
	}
	if !s.IsLogin() {
		return l
	}
	l = loginState{
		stored:       st.StoredLogin(s),
		verifier:     s.Verifier,
		epoch:        s.Epoch,
		renewalDueUS: s.RenewalDueUS(),
		timeoutUS:    st.LastsUntil(s, s.ExpiresUS),
		hasTimedOut:  st.HasTimedOut(s, nowUS),
	}
	if l.isAnonymous() {
		l.token = s.Token
		l.useDueUS = st.UseDueUS(s)
	}
	return l
}

// clone returns a copy that shares no memory with the tables, of whose buffers it would otherwise keep far more than it counts.
func (l loginState) clone() loginState {
	value := l.stored.GetValue()
	stored := &wire.StoredLogin{
		User:        strings.Clone(l.stored.GetUser()),
		Value:       &wire.LoginValue{Data: bytes.Clone(value.GetData()), TtlUs: value.GetTtlUs(), DeadlineUs: value.GetDeadlineUs()},
		UserSinceUs: l.stored.GetUserSinceUs(),
		UsedUs:      l.stored.GetUsedUs(),
	}
	for _, f := range l.stored.GetFields() {
		stored.Fields = append(stored.Fields, &wire.Change{Key: strings.Clone(f.GetKey()), Value: bytes.Clone(f.GetValue())})
	}
	l.stored = stored
	l.token = strings.Clone(l.token)
	l.verifier = bytes.Clone(l.verifier)
	return l
}

func (l *loginState) isAnonymous() bool { return l.stored != nil && l.stored.GetUser() == "" }

// admits reports whether an operation may read the login: it has the valid cookie, or it lists the logins of that user (P7).
func (l *loginState) admits(op *wire.LoginOp) bool {
	if op.GetUser() != "" {
		return l.stored.GetUser() == op.GetUser()
	}
	return state.MatchesVerifier(l.verifier, op.GetVerifier())
}

// respond returns the response to a read at the log time nowUS, or nil if that needs a command.
func (l *loginState) respond(op *wire.LoginOp, nowUS uint64) *wire.UnownedResp {
	switch {
	case l.isSiteClosed:
		return &wire.UnownedResp{Reply: &wire.Reply{Code: wire.SiteClosed}}
	case l.isElsewhere:
		return &wire.UnownedResp{Reply: &wire.Reply{Code: wire.Code_OTHER_CELL}, Cell: l.cell}
	case !l.admits(op):
		return &wire.UnownedResp{Reply: &wire.Reply{Code: wire.LoginEnded}}
	case l.hasTimedOut: // nowUS is an estimate, so the end is reported only once it is committed (S16)
		return nil
	case op.GetOnlyUser():
		return &wire.UnownedResp{Reply: &wire.Reply{}, Login: &wire.StoredLogin{User: l.stored.GetUser()}}
	case op.GetIsMatch():
		leftUS := min(state.TimeLeft(l.timeoutUS, nowUS), l.stored.GetValue().GetTtlUs()) // without the grace of a prolonging
		return &wire.UnownedResp{Reply: &wire.Reply{}, Login: l.stored, LeftUs: leftUS}
	case !op.GetProlong():
		return &wire.UnownedResp{Reply: &wire.Reply{}, Login: l.stored, ProlongInUs: state.TimeLeft(l.renewalDueUS, nowUS)}
	case nowUS < l.renewalDueUS:
		return &wire.UnownedResp{Reply: &wire.Reply{}}
	}
	return nil
}

func (s *Service) read(ctx context.Context, req *wire.UnownedReq) (*wire.UnownedResp, error) {
	for range readAttemptsMax {
		if resp, err := s.tryRead(ctx, req); resp != nil || err != nil {
			return resp, err
		}
	}
	return nil, wire.Errorf(wire.Code_RETRY, "the login is expiring: retry")
}

// catchUp returns when the replica has the latest state of a login.
func (s *Service) catchUp(ctx context.Context, id string) error {
	for _, session := range [...]string{id, wire.AnyAnonymousLogin} {
		if _, isCurrent := s.cfg.Stamp(session); !isCurrent {
			return s.cfg.CatchUp(ctx)
		}
	}
	return nil
}

// tryRead returns neither a response nor an error if another attempt must follow.
func (s *Service) tryRead(ctx context.Context, req *wire.UnownedReq) (*wire.UnownedResp, error) {
	if err := s.catchUp(ctx, req.GetSession()); err != nil {
		return nil, err
	}
	if err := s.cfg.Worker.CheckAPIToken(req.GetCall().GetCaller().GetTokenHash()); err != nil {
		return &wire.UnownedResp{Reply: handler.ErrorReply(err)}, nil
	}
	id, op, nowUS := req.GetSession(), req.GetLogin(), s.cfg.LogTime()
	var l loginState
	var err error
	s.cfg.Answers.Load(req, func() {
		s.cfg.View(func(st *state.Reader) {
			err = st.Cells().CheckServing()
			l = loadLogin(st, id, nowUS)
		})
	})
	if err != nil {
		return nil, err
	}
	if resp := l.respond(op, nowUS); resp != nil {
		if s.mustNoteUse(&l, op, nowUS) {
			note := &wire.ProlongLogin{Session: id, Verifier: op.GetVerifier(), OnlyNotesUse: true}
			// If this fails, the next load notes the use.
			_, _ = s.cfg.Worker.Propose(ctx, &wire.Command{Kind: &wire.Command_ProlongLogin{ProlongLogin: note}})
		}
		return resp, nil
	}
	if l.hasTimedOut {
		_, err := s.cfg.Worker.Propose(ctx, &wire.Command{Kind: &wire.Command_Expire{Expire: &wire.Expire{Session: id, Epoch: l.epoch}}})
		return nil, err
	}
	prolong := &wire.ProlongLogin{Session: id, Verifier: op.GetVerifier()}
	return respondTo(s.cfg.Worker.Propose(ctx, &wire.Command{Kind: &wire.Command_ProlongLogin{ProlongLogin: prolong}}))
}
