package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"net/http"
	"slices"
	"strings"

	"github.com/baton-cluster/baton/internal/api"
	"github.com/baton-cluster/baton/internal/loginop"
	"github.com/baton-cluster/baton/internal/wire"
)

// This file translates the operations on one login of a web server, and logins_many.go those on several.
// sdk/LOGINS.md describes them.

// Logins runs the operations on logins. Package server/internal/logins documents its methods.
type Logins interface {
	PrepareRead(loginop.Sender, loginop.Read) loginop.Op
	PrepareSave(loginop.Sender, *loginop.Save) (loginop.Op, error)
	PrepareEnd(loginop.Sender, loginop.End) (loginop.Op, error)
	Serve(context.Context, loginop.Op) (loginop.Result, error)
	SaveTogether(context.Context, []loginop.Op) []loginop.Result
	ResultOf(loginop.Op, *wire.UnownedResp) loginop.Result

	FindEnded(context.Context, loginop.Sender, []loginop.Watched) []int
	List(
		ctx context.Context,
		from loginop.Sender,
		user, after string,
		reserve func(*wire.StoredLogin) error,
	) (_ []loginop.Listed, next string, _ error)
	EndOne(ctx context.Context, from loginop.Sender, user, handle string) (bool, error)
	EndAll(ctx context.Context, from loginop.Sender, user, except string) (int, error)
	Import(context.Context, loginop.Sender, *loginop.Import) (loginop.ImportResult, error)
	Match(ctx context.Context, from loginop.Sender, hashes [][]byte, reserve func(*wire.StoredLogin) error) (loginop.Matches, error)
	Leave(ctx context.Context, site string) error
}

// The labels of the operations on one login.
const (
	labelLoad    = "login_load"
	labelProlong = "login_prolong"
	labelSave    = "login_save"
	labelEnd     = "login_end"
)

// loginRoutes lists the routes below /v1/logins/SITE.
var loginRoutes = []route{
	{method: http.MethodPost, path: "load", label: labelLoad, needs: mayListen, serve: (*exchange).serveLogin},
	{method: http.MethodPost, path: "prolong", label: labelProlong, needs: mayClose, serve: (*exchange).serveLogin},
	{method: http.MethodPost, path: "save", label: labelSave, needs: mayClose, serve: (*exchange).serveLogin},
	{method: http.MethodPost, path: "end", label: labelEnd, needs: mayClose, serve: (*exchange).serveLogin},
	{method: http.MethodPost, path: "list", label: "login_list", needs: mayListen, serve: (*exchange).serveListLogins},
	{method: http.MethodPost, path: "end-one", label: "login_end_one", needs: mayClose, serve: (*exchange).serveEndOneLogin},
	{method: http.MethodPost, path: "end-all", label: "login_end_all", needs: mayClose, serve: (*exchange).serveEndAllLogins},
	{method: http.MethodPost, path: "check", label: "login_check", needs: mayListen, serve: (*exchange).serveCheckLogins},
	{method: http.MethodPost, path: "import", label: "login_import", needs: mayClose, serve: (*exchange).serveImportLogins},
	{method: http.MethodPost, path: "match", label: "login_match", needs: mayClose, serve: (*exchange).serveMatchLogins},
	{method: http.MethodPost, path: "leave", label: "login_leave", needs: mayClose, serve: (*exchange).serveLeaveSite},
}

// parseLoginPath finds the route of a path that follows /v1/logins/.
func (q *request) parseLoginPath(method, path string) error {
	site, operation, _ := strings.Cut(path, "/")
	i := slices.IndexFunc(loginRoutes, func(rt route) bool { return rt.path == operation })
	switch {
	case i < 0:
		return errUnknownRoute
	case method != loginRoutes[i].method:
		q.allow = []string{loginRoutes[i].method}
		return errUnknownRoute
	}
	q.route, q.site = loginRoutes[i], site
	return api.CheckSite(site)
}

// prepareLoginOp decodes a request for one login. A change without an idempotency key gets one, which all its attempts share.
func (a *API) prepareLoginOp(q *request, caller *wire.ExternalCaller, body []byte) (loginop.Op, error) {
	from := loginop.Sender{Site: q.site, Caller: caller, Body: body}
	if q.route.label == labelLoad || q.route.label == labelProlong {
		read, err := decodeRead(body)
		read.Prolongs = q.route.label == labelProlong
		return a.cfg.Logins.PrepareRead(from, read), err
	}
	if q.key == "" {
		q.key = rand.Text()
	}
	from.Key = q.key
	if q.route.label == labelSave {
		var save loginop.Save
		if err := decodeOptions(body, &save); err != nil {
			return loginop.Op{}, err
		}
		return a.cfg.Logins.PrepareSave(from, &save)
	}
	var end loginop.End
	if err := decodeOptions(body, &end); err != nil {
		return loginop.Op{}, err
	}
	return a.cfg.Logins.PrepareEnd(from, end)
}

// decodeRead needs no JSON decoder for the usual body, which has only a cookie of plain characters.
func decodeRead(body []byte) (loginop.Read, error) {
	rest, hasPrefix := bytes.CutPrefix(body, []byte(`{"cookie":"`))
	cookie, hasSuffix := bytes.CutSuffix(rest, []byte(`"}`))
	isSpecial := func(c byte) bool { return c < ' ' || c > '~' || c == '"' || c == '\\' }
	if hasPrefix && hasSuffix && !slices.ContainsFunc(cookie, isSpecial) {
		return loginop.Read{Cookie: string(cookie)}, nil
	}
	var read loginop.Read
	err := decodeOptions(body, &read)
	return read, err
}

// loginBody is the response to an operation on one login. Only a load has more than the outcome and the id. Package backend
// decodes it faster if Value is last.
type loginBody struct {
	Outcome     loginop.Outcome   `json:"outcome"`
	ID          string            `json:"id,omitempty"`
	User        string            `json:"user,omitempty"`
	TTLMS       uint64            `json:"ttl_ms,omitempty"`
	DeadlineMS  uint64            `json:"deadline_ms,omitempty"`
	ProlongInMS uint64            `json:"prolong_in_ms,omitempty"`
	Fields      map[string][]byte `json:"fields,omitempty"`
	Value       []byte            `json:"value,omitempty"`
}

func newLoginBody(res loginop.Result) *loginBody {
	value := res.Login.GetValue()
	body := &loginBody{
		Outcome:     res.Outcome,
		ID:          res.Handle,
		User:        res.Login.GetUser(),
		DeadlineMS:  value.GetDeadlineUs() / 1000,
		ProlongInMS: res.ProlongInUS / 1000,
		Fields:      fieldsOf(res.Login),
		Value:       value.GetData(),
	}
	if value.GetTtlUs() != wire.TTLNeverUS {
		body.TTLMS = value.GetTtlUs() / 1000
	}
	return body
}

func fieldsOf(l *wire.StoredLogin) map[string][]byte {
	if len(l.GetFields()) == 0 {
		return nil
	}
	fields := map[string][]byte{}
	for _, f := range l.GetFields() {
		fields[f.GetKey()] = append([]byte{}, f.GetValue()...) // nil would be null
	}
	return fields
}

func (x *exchange) serveLogin() error {
	op, err := x.api.prepareLoginOp(&x.request, x.who.external(), x.body)
	if err != nil {
		return err
	}
	res, err := x.sendLoginOp(op)
	if res.Outcome == loginop.Done && op.Sequel != nil {
		_, err = x.sendLoginOp(*op.Sequel)
	}
	if err != nil {
		return err
	}
	x.outcome = res.Outcome
	if x.route.label == labelLoad || x.route.label == labelProlong {
		if err := x.reserveLogin(res.Login); err != nil {
			return err
		}
	}
	x.writeJSON(http.StatusOK, newLoginBody(res))
	return nil
}

// sendLoginOp fails at once if the login's cell is down. Its error includes the leader's refusal.
func (x *exchange) sendLoginOp(op loginop.Op) (res loginop.Result, err error) {
	x.session = op.Req.GetSession()
	err = x.serveInCell(func() error {
		if res, err = x.api.cfg.Logins.Serve(x.ctx, op); err == nil {
			x.nameLeader(res.Leader)
		}
		return cmp.Or(err, res.Err)
	})
	x.setRetryAfter(err)
	return res, err
}

// reserveLogin charges the caller for a login in the response, before that is encoded.
func (x *exchange) reserveLogin(l *wire.StoredLogin) error {
	if u := x.chargeReply(base64.StdEncoding.EncodedLen(l.Bytes())); u.Bytes > 0 {
		return x.reserve(u)
	}
	return nil
}
