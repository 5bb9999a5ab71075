package logins

import (
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
)

func loginID(site, handle string) string { return api.SitePrefix(site) + handle }

func newRequest(caller *wire.ExternalCaller, id string, op *wire.LoginOp) *wire.UnownedReq {
	return &wire.UnownedReq{Session: id, Login: op, Call: &wire.NodeCall{Caller: caller}}
}

func newChange(caller *wire.ExternalCaller, id string, cmd *wire.Command) loginop.Op {
	return loginop.Op{Req: newRequest(caller, id, &wire.LoginOp{Change: cmd})}
}

// ttlToUS returns the nearest valid idle timeout. 0 means none.
func ttlToUS(ms uint64) uint64 {
	if ms == 0 {
		return wire.TTLNeverUS
	}
	return max(min(ms, wire.TTLNeverUS/1000)*1000, uint64(wire.TTLMin/time.Microsecond))
}

func deadlineToUS(ms uint64) uint64 { return min(ms, wire.DeadlineMaxUS/1000) * 1000 }

// PrepareRead returns the operation for a load or a prolonging.
func (*Service) PrepareRead(from loginop.Sender, r loginop.Read) loginop.Op {
	cookie := api.ParseCookie(r.Cookie)
	id := loginID(from.Site, cookie.Handle)
	if loaded, next := ttlToUS(r.LoadedTTLMS), ttlToUS(r.TTLMS); r.Prolongs && (next != loaded || r.DeadlineMS != 0) {
		c := &wire.ProlongLogin{
			Session:     id,
			Verifier:    cookie.Verifier,
			LoadedTtlUs: loaded,
			TtlUs:       next,
			DeadlineUs:  deadlineToUS(r.DeadlineMS),
		}
		return newChange(from.Caller, id, &wire.Command{Kind: &wire.Command_ProlongLogin{ProlongLogin: c}})
	}
	return loginop.Op{Req: newRequest(from.Caller, id, &wire.LoginOp{Verifier: cookie.Verifier, Prolong: r.Prolongs})}
}

// PrepareSave returns the operation for a save, or BAD_REQUEST.
func (s *Service) PrepareSave(from loginop.Sender, save *loginop.Save) (loginop.Op, error) {
	if save.NewCookie != "" && save.LoadedUser == "" {
		return s.prepareCreation(from, save)
	}
	if save.Cookie == "" {
		return loginop.Op{}, wire.Errorf(
			wire.Code_BAD_REQUEST,
			"a save needs the cookie of a loaded login, or a new_cookie and no loaded_user",
		)
	}
	c, loaded := newSaveCommand(save), api.ParseCookie(save.Cookie)
	c.Session, c.Verifier = loginID(from.Site, loaded.Handle), loaded.Verifier
	if save.NewCookie != "" {
		next := api.ParseCookie(save.NewCookie)
		if !next.IsRotated || next.Handle != loaded.Handle || save.NewCookie == save.Cookie {
			return loginop.Op{}, wire.Errorf(
				wire.Code_BAD_REQUEST,
				"the new cookie of a user's login is its id, a dot, and 21 new random characters of a to z and 2 to 7",
			)
		}
		c.NewVerifier = next.Verifier
	}
	c.Record = wire.NewKeyedCall(c.Session, &wire.NodeCall{Caller: from.Caller, Key: from.Key, Method: "save", Payload: from.Body})
	return newSave(from.Caller, c)
}

// prepareCreation is for a save that stores a login under its first cookie. If the request has loaded an anonymous login, that
// ends afterwards, so a visitor keeps what she has if there is no room.
func (s *Service) prepareCreation(from loginop.Sender, save *loginop.Save) (loginop.Op, error) {
	c, first := newSaveCommand(save), api.ParseCookie(save.NewCookie)
	if first.IsRotated {
		return loginop.Op{}, wire.Errorf(wire.Code_BAD_REQUEST, "a first cookie must not have the form of a rotated cookie")
	}
	c.Session, c.NewVerifier, c.Token = loginID(from.Site, first.Handle), first.Verifier, from.Caller.GetCredential()
	// All requests that create this login share one record. Otherwise a late one could revive what another has created.
	c.Record = wire.NewKeyedCall(c.Session, &wire.NodeCall{Caller: from.Caller, Key: "create\x00", Method: from.Key, Payload: from.Body})
	op, err := newSave(from.Caller, c)
	if err != nil || save.Cookie == "" || save.Cookie == save.NewCookie {
		return op, err
	}
	end, err := s.PrepareEnd(from, loginop.End{Cookie: save.Cookie})
	op.Sequel = &end
	return op, err
}

// newSaveCommand returns a save without its session, its verifiers and its record.
func newSaveCommand(save *loginop.Save) *wire.SaveLogin {
	c := &wire.SaveLogin{LoadedUser: save.LoadedUser, User: save.User, ExactTtl: save.ExactTTL}
	if save.Value != nil {
		c.Value = &wire.LoginValue{Data: *save.Value, TtlUs: ttlToUS(save.TTLMS), DeadlineUs: deadlineToUS(save.DeadlineMS)}
	}
	for name, value := range save.Fields {
		change := &wire.Change{Key: name, Delete: value == nil}
		if !change.Delete {
			change.Value = *value
		}
		c.Fields = append(c.Fields, change)
	}
	slices.SortFunc(c.Fields, func(a, b *wire.Change) int { return strings.Compare(a.Key, b.Key) })
	return c
}

func newSave(caller *wire.ExternalCaller, c *wire.SaveLogin) (loginop.Op, error) {
	return newChange(caller, c.GetSession(), &wire.Command{Kind: &wire.Command_SaveLogin{SaveLogin: c}}), c.Check()
}

// PrepareEnd returns the operation for a logout, or BAD_REQUEST.
func (*Service) PrepareEnd(from loginop.Sender, end loginop.End) (loginop.Op, error) {
	if end.Cookie == "" {
		return loginop.Op{}, wire.Errorf(wire.Code_BAD_REQUEST, "a logout needs the cookie of its login")
	}
	cookie := api.ParseCookie(end.Cookie)
	id := loginID(from.Site, cookie.Handle)
	c := &wire.EndLogin{
		Session:    id,
		Record:     wire.NewKeyedClose(id, from.Caller, from.Key),
		Verifier:   cookie.Verifier,
		LoadedUser: end.LoadedUser,
	}
	return newChange(from.Caller, id, &wire.Command{Kind: &wire.Command_EndLogin{EndLogin: c}}), wire.CheckLoginUser(end.LoadedUser)
}
