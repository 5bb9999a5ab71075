package httpapi

import (
	"cmp"
	"net/http"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/admission"
)

// checkedLoginsMax bounds the logins of one check.
const checkedLoginsMax = 1000

func (x *exchange) loginSender() loginop.Sender {
	return loginop.Sender{Site: x.site, Caller: x.who.external(), Key: x.key}
}

// checkUserRequest checks the caller and the options of an operation on a user's logins. handle may be empty.
func (x *exchange) checkUserRequest(user, handle string) error {
	switch {
	case user == "":
		return wire.Errorf(wire.Code_BAD_REQUEST, `name the user in the body: {"user": "…"}`)
	case handle != "" && !api.IsHandle(handle):
		return wire.Errorf(wire.Code_BAD_REQUEST, "%.40q is not the id of a login: take it from a list or a load", handle)
	}
	return cmp.Or(wire.CheckLoginUser(user), x.checkBackend(), x.caller.Await(x.ctx, admission.WorkAttach))
}

type listedLogin struct {
	ID          string            `json:"id"`
	UserSinceMS int64             `json:"user_since_ms"`
	UsedMS      int64             `json:"used_ms"`
	Fields      map[string][]byte `json:"fields,omitempty"`
	Value       []byte            `json:"value,omitempty"`
}

type loginsPage struct {
	Outcome loginop.Outcome `json:"outcome"`
	Logins  []listedLogin   `json:"logins"`
	Next    string          `json:"next,omitempty"`
}

func (x *exchange) serveListLogins() error {
	var o struct {
		User  string `json:"user"`
		After string `json:"after"`
	}
	if err := decodeOptions(x.body, &o); err != nil {
		return err
	}
	if err := x.checkUserRequest(o.User, o.After); err != nil {
		return err
	}
	endTurn, err := x.caller.TakeTurn(x.ctx)
	if err != nil {
		return err
	}
	defer endTurn()
	logins, next, err := x.api.cfg.Logins.List(x.ctx, x.loginSender(), o.User, o.After, x.reserveLogin)
	if err != nil {
		return err
	}
	page := loginsPage{Outcome: loginop.Done, Logins: []listedLogin{}, Next: next}
	for _, l := range logins {
		page.Logins = append(page.Logins, listedLogin{
			ID:          l.Handle,
			UserSinceMS: l.Login.GetUserSinceUs() / 1000,
			UsedMS:      l.Login.GetUsedUs() / 1000,
			Fields:      fieldsOf(l.Login),
			Value:       l.Login.GetValue().GetData(),
		})
	}
	x.writeJSON(http.StatusOK, page)
	return nil
}

func (x *exchange) serveEndOneLogin() error {
	var o struct {
		User string `json:"user"`
		ID   string `json:"id"`
	}
	if err := decodeOptions(x.body, &o); err != nil {
		return err
	}
	if err := x.checkUserRequest(o.User, ""); err != nil {
		return err
	}
	hasEnded, err := x.api.cfg.Logins.EndOne(x.ctx, x.loginSender(), o.User, o.ID)
	if err != nil {
		return err
	}
	body := loginBody{Outcome: loginop.Ended}
	if hasEnded {
		body.Outcome = loginop.Done
	}
	x.writeJSON(http.StatusOK, body)
	return nil
}

func (x *exchange) serveEndAllLogins() error {
	var o struct {
		User   string `json:"user"`
		Except string `json:"except"`
	}
	if err := decodeOptions(x.body, &o); err != nil {
		return err
	}
	if err := x.checkUserRequest(o.User, o.Except); err != nil {
		return err
	}
	count, err := x.api.cfg.Logins.EndAll(x.ctx, x.loginSender(), o.User, o.Except)
	if err != nil {
		if wire.CodeOf(err) == wire.Code_RETRY {
			x.w.Header().Set("Retry-After", "1") // any other node would need the same cell
		}
		return err
	}
	x.writeJSON(http.StatusOK, struct {
		Outcome loginop.Outcome `json:"outcome"`
		Count   int             `json:"count"`
	}{loginop.Done, count})
	return nil
}

func (x *exchange) serveCheckLogins() error {
	var o struct {
		Logins []loginop.Watched `json:"logins"`
	}
	if err := cmp.Or(decodeOptions(x.body, &o), x.checkBackend()); err != nil {
		return err
	}
	if len(o.Logins) > checkedLoginsMax {
		return wire.Errorf(wire.Code_BAD_REQUEST, "a check has at most %d logins: send several", checkedLoginsMax)
	}
	if err := x.caller.Await(x.ctx, admission.WorkAttach); err != nil {
		return err
	}
	x.writeJSON(http.StatusOK, struct {
		Outcome loginop.Outcome `json:"outcome"`
		Ended   []int           `json:"ended"`
	}{loginop.Done, x.api.cfg.Logins.FindEnded(x.ctx, x.loginSender(), o.Logins)})
	return nil
}

func (x *exchange) serveImportLogins() error {
	var step loginop.Import
	if err := cmp.Or(decodeOptions(x.body, &step), x.checkBackend()); err != nil {
		return err
	}
	if err := x.caller.Await(x.ctx, admission.WorkAttach+(len(step.Logins)+len(step.Confirm))*admission.WorkCall); err != nil {
		return err
	}
	res, err := x.api.cfg.Logins.Import(x.ctx, x.loginSender(), &step)
	if err == nil {
		x.writeJSON(http.StatusOK, struct {
			Outcome loginop.Outcome `json:"outcome"`
			loginop.ImportResult
		}{loginop.Done, res})
	}
	return err
}

type matchedLogin struct {
	User   string            `json:"user,omitempty"`
	LeftMS uint64            `json:"left_ms"`
	Fields map[string][]byte `json:"fields,omitempty"`
	Value  []byte            `json:"value,omitempty"`
}

type matchesPage struct {
	Outcome    loginop.Outcome `json:"outcome"`
	Cluster    string          `json:"cluster"`
	ImportedMS uint64          `json:"imported_ms"`
	Count      uint64          `json:"count"`
	Logins     []*matchedLogin `json:"logins"`
}

func (x *exchange) serveMatchLogins() error {
	var o struct {
		Hashes [][]byte `json:"hashes"`
	}
	if err := cmp.Or(decodeOptions(x.body, &o), x.checkBackend()); err != nil {
		return err
	}
	if err := x.caller.Await(x.ctx, admission.WorkAttach+len(o.Hashes)*admission.WorkCall); err != nil {
		return err
	}
	m, err := x.api.cfg.Logins.Match(x.ctx, x.loginSender(), o.Hashes, x.reserveLogin)
	if err != nil {
		return err
	}
	page := matchesPage{loginop.Done, m.Cluster, m.ImportedUS / 1000, m.Users, make([]*matchedLogin, len(m.Logins))}
	for i, res := range m.Logins {
		if res.Outcome == loginop.Done {
			l := res.Login
			leftMS := max(res.LeftUS/1000, 1) // many stores take 0 for no expiry
			page.Logins[i] = &matchedLogin{User: l.GetUser(), LeftMS: leftMS, Fields: fieldsOf(l), Value: l.GetValue().GetData()}
		}
	}
	x.writeJSON(http.StatusOK, page)
	return nil
}

func (x *exchange) serveLeaveSite() error {
	if err := cmp.Or(decodeOptions(x.body, &struct{}{}), x.checkBackend()); err != nil {
		return err
	}
	if err := x.caller.Await(x.ctx, admission.WorkAttach); err != nil {
		return err
	}
	err := x.api.cfg.Logins.Leave(x.ctx, x.site)
	if err == nil {
		x.writeJSON(http.StatusOK, loginBody{Outcome: loginop.Done})
	}
	return err
}
