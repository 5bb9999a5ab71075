package httpapi_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
)

// handleLogins lets Ada open the sessions doc:*, and admits all users but those that the method ban has expelled.
func handleLogins(mux *handlers.Mux) {
	mux.HandleType("doc:", handlers.SessionType{
		TTL: time.Hour,
		Authorize: func(v *handlers.View, l handlers.AccessRequest) (baton.Permission, error) {
			switch _, banned := v.Get("banned " + l.User); {
			case banned:
				return 0, nil
			case l.User == "debtor":
				return 0, baton.AppError("unpaid", "pay first")
			case l.User == "unlucky":
				return 0, errors.New("the password is swordfish")
			case l.User == "greedy":
				return baton.PermitInternal, nil
			case l.User == l.Opener:
				return baton.PermitClose, nil
			}
			return baton.PermitCall, nil
		},
		AuthorizeOpen: func(_ context.Context, l handlers.AccessRequest) (bool, error) {
			return l.User == "ada", nil
		},
	})
	mux.Handle("relist", func(tx *handlers.Tx, input []byte) ([]byte, error) {
		var l handlers.Listing
		err := json.Unmarshal(input, &l)
		return nil, errors.Join(err, tx.SetListing(l))
	})
	mux.Handle("ban", func(tx *handlers.Tx, _ []byte) ([]byte, error) {
		return nil, errors.Join(tx.Put("banned eve", nil), tx.Expel("eve"), tx.Push([]byte("confidential")))
	})
}

func (cl client) user(credentials string) client {
	return cl.with("Authorization", "").with("Baton-Credentials", credentials)
}

func testLogins(t *testing.T, b client) {
	ada, eve := b.user("ada"), b.user("eve").at(1)
	ada.expect("404 unknown_session", "POST doc:1/calls/add", "")
	eve.expect("404 unknown_session", "POST doc:1/calls/add?open", "")
	life := ada.expect("200 1", "POST doc:1/calls/add?open", "").header.Get("Baton-Life")
	eve.expect(`200 "eve"`, "POST doc:1/calls/whoami", "")
	eve.expect("403 permission_denied", "DELETE doc:1", "")
	tag := ada.expect(`200 "ada"`, "POST doc:1/calls/whoami", "").header.Get("Baton-Identity-Tag")
	ada.with("Baton-Identity-Tag", tag).expect(`200 "ada"`, "POST doc:1/calls/whoami", "")
	for _, request := range []string{"POST doc:1/calls/add", "GET doc:1/pushes", "PUT other"} {
		eve.with("Baton-Identity-Tag", tag).expect("401 logged_out", request, "")
	}
	ada.expect("403 permission_denied", "POST doc:1/calls/secret", "")
	ada.expect("403 permission_denied", "POST doc:1/open-tokens", "")
	ada.expect("403 permission_denied", "POST doc:1/revocations", `{"identity":"eve"}`)
	for range 2 { // the second reply comes from the key's record
		if r := ada.with("Idempotency-Key", "f").
			expect("500 handler_error", "POST doc:1/calls/fail", ""); strings.Contains(
			r.body,
			"broken",
		) {
			t.Errorf("a user sees the handler's error: %s", r.body)
		}
	}
	b.expect(`500 {"code":"handler_error","message":"broken"}`, "POST doc:1/calls/fail", "")
	b.user("debtor").expect("409 application_error", "POST doc:1/calls/add", "")
	b.user("greedy").expect("500 handler_error", "POST doc:1/calls/secret", "")
	if r := b.user("unlucky").expect("500 handler_error", "POST doc:1/calls/add", ""); strings.Contains(r.body, "swordfish") {
		t.Errorf("an unauthorized user sees the hook's error: %s", r.body)
	}
	b.expect("201", "PUT plain", `{"identity":"ada"}`)
	ada.expect("403 permission_denied", "POST plain/calls/add", "")

	url := eve.expect("200", "POST doc:1/listen-tokens", "").field("url")
	stream := b.user("").listen(url).expect("1")
	ada.expect("200", "POST doc:1/calls/ban", "")
	stream.expect("end token_expired")
	b.user("").expect("401 token_expired", "GET "+url, "")

	// The retry of a call that has closed its session must not run in another. The session ends with a later commit than
	// the call's, and until then a retry gets the recorded reply.
	finish := ada.with("Idempotency-Key", "k")
	finish.expect("200", "POST doc:1/calls/finish", "")
	rig.DefaultTimeout.Eventually(t, "the session ends", func() bool {
		resp := finish.send("POST doc:1/calls/finish?open", nil)
		if resp.StatusCode == http.StatusOK && resp.Header.Get("Idempotent-Replayed") == "true" {
			finish.check("200 null", resp)
			return false
		}
		finish.check("404 session_closed", resp)
		return true
	})
	finish.expect("404 session_closed", "POST doc:1/calls/finish?open", "")
	ada.expect("200 1", "POST doc:1/calls/add?open", "")
	ada.with("Baton-Life", life).expect("404 session_expired", "POST doc:1/calls/add?open", "")
}

func testCreate(t *testing.T, b client) {
	const create = "POST /v1/sessions?type=doc"
	ada := b.user("ada").with("Idempotency-Key", strings.Repeat("k", 32))
	id := ada.expect("201", create, "").field("id")
	ada.at(1).expect(`201 {"id":"`+id+`"}`, create, "")
	b.user("eve").expect("403 permission_denied", create, "")
	b.user("ada").with("Idempotency-Key", "weak").expect("400 bad_request", create, "")
	b.user("ada").expect("400 bad_request", "POST /v1/sessions?type=", "")
	b.as(b.c.createToken(t, admin.APITokenRequest{Name: "caller", Permission: "call"})).expect("403 permission_denied", create, "")
	if other := b.expect("201", create, ""); other.field("ticket") == "" || other.field("id") == id {
		t.Errorf("a back end has got %s", other.body)
	}

	b.expect("204", "DELETE "+id, "")
	b.user("ada").expect("404", "POST "+id+"/calls/add?open", "")
	b.expect("404", "POST "+id+"/calls/add?open", "")
	b.expect("400 bad_session_id", "PUT "+id, "")
}

// The stream reads the replica of another node than the owner's, so the owner does not know of it.
func testEventStreamRestartsTheTTL(t *testing.T, b client) {
	if testing.Short() {
		t.Skip("it waits for a TTL")
	}
	b.expect("201", "PUT heard", `{"ttl_s":3}`)
	b.at(1).listen("heard/pushes")
	b.expect("201", "PUT unheard", `{"ttl_s":4}`)
	rig.DefaultTimeout.Eventually(t, "the session without a listener expires", func() bool {
		return !strings.Contains(b.expect("200", "GET /v1/sessions?prefix=unheard", "").body, "unheard")
	})
	b.expect("200 1", "POST heard/calls/add", "")
}

func testLists(t *testing.T, b client) {
	for _, id := range []string{"note:2", "note:1", "note:3", "other:1"} {
		b.expect("201", "PUT "+id, `{"identity":"lister"}`)
	}
	b.expect("201", "PUT note:4", `{"identity":"lister2"}`)
	user := b.user("lister").at(2)
	user.expect(`200 {"sessions":[{"id":"note:1"},{"id":"note:2"}],"next":"note:2"}`, "GET /v1/sessions?limit=2", "")
	user.expect(`200 {"sessions":[{"id":"note:3"}]}`, "GET /v1/sessions?limit=1&after=note:2&prefix=note:", "")
	user.expect("403 permission_denied", "GET /v1/sessions?identity=lister2", "")
	user.expect("400 bad_request", "GET /v1/sessions?limit=1001", "")
	b.user("").expect("401 not_authorised", "GET /v1/sessions", "")

	notes := b.as(b.c.createToken(t, admin.APITokenRequest{Name: "notes", Prefix: "note:"}))
	notes.expect(`200 {"sessions":[{"id":"note:3"},{"id":"note:4"}]}`, "GET /v1/sessions?after=note:2", "")
	notes.expect(`200 {"sessions":[{"id":"note:4"}]}`, "GET /v1/sessions?identity=lister2", "")
	notes.expect("403 permission_denied", "GET /v1/sessions?prefix=other:", "")
	notes.expect("400 bad_request", "GET /v1/sessions?identity=", "")
	notes.expect("400 bad_request", "GET /v1/sessions?limit=1"+strings.Repeat("&after=", 16), "")
	notes.expect("400 bad_request", "PUT note:5", `{"identity":""}`)
}

func testListings(t *testing.T, b client) {
	b.expect("201", "PUT chat:own", `{"identity":"eve"}`)
	ticket := b.expect("201", "PUT chat:shared", `{"identity":"ada"}`).field("ticket")
	b.expect("200", "POST chat:own/calls/relist", `{"tags":["user:eve"]}`)
	b.expect("200", "POST chat:shared/calls/relist", `{"tags":["user:eve","user:trudy","open"],"order":2,"summary":{"title":"Tea"}}`)
	const (
		list   = "GET /v1/sessions?prefix=chat:&tag="
		own    = `{"id":"chat:own","order":0}`
		shared = `{"id":"chat:shared","order":2,"summary":{"title":"Tea"}}`
	)
	eve := b.user("eve").at(1)
	eve.expect(`200 {"sessions":[`+shared+`],"next":"2:chat:shared"}`, list+"user:eve&limit=1", "")
	eve.expect(`200 {"sessions":[`+own+`]}`, list+"user:eve&after=2:chat:shared", "")
	eve.expect(`200 {"sessions":[`+own+`]}`, list+"user:eve&opened_by=user", "")
	eve.expect(`200 {"sessions":[`+shared+`]}`, list+"user:eve&opened_by=others", "")
	b.expect(`200 {"sessions":[`+shared+`]}`, list+"open", "")

	eve.expect("403 permission_denied", list+"user:trudy", "")
	eve.expect("403 permission_denied", list+"open", "")
	b.expect("400 bad_request", list, "")
	b.user("").expect("401 not_authorised", list+"user:", "")
	eve.as(ticket).expect("401 token_wrong_session", list+"user:eve", "")
	openToken := b.expect("200", "POST chat:new/open-tokens", `{"identity":"eve"}`).field("token")
	b.user(openToken).expect("401 token_wrong_session", list+"user:eve", "")
	narrow := b.as(b.c.createToken(t, admin.APITokenRequest{Name: "narrow", Prefix: "chat:o"}))
	narrow.expect(`200 {"sessions":[`+own+`]}`, list+"user:eve", "")

	b.expect("200", "POST chat:shared/calls/ban", "")
	eve.expect(`200 {"sessions":[`+own+`]}`, list+"user:eve", "")
	trudy := b.user("trudy").at(2)
	trudy.expect(`200 {"sessions":[`+shared+`]}`, list+"user:trudy", "")
	b.expect("200", "POST chat:shared/revocations", `{"identity":"trudy"}`)
	trudy.expect(`200 {"sessions":[]}`, list+"user:trudy", "")
	b.expect("200", "POST /v1/revocations", `{"identity":"trudy"}`)
	trudy.expect("401 revoked", list+"user:trudy", "")
}

func testOpenTokens(t *testing.T, b client) {
	shop := b.as(b.c.createToken(t, admin.APITokenRequest{Name: "issuer", Prefix: "doc:", Permission: "close"}))
	shop.expect("403 permission_denied", "POST cart:1/open-tokens", "")
	shop.expect("400 bad_request", "POST doc:2/open-tokens", `{"identity":"bob","permission":null}`)
	shop.expect("403 permission_denied", "POST doc:2/open-tokens", `{"permission":"internal"}`)
	page := b.user(shop.expect("200", "POST doc:2/open-tokens", `{"identity":"bob"}`).field("token"))
	page.expect("401 token_wrong_session", "GET /v1/sessions", "")
	page.expect("201", "PUT doc:2", "")
	page.expect(`200 "bob"`, "POST doc:2/calls/whoami", "")
	b.user(shop.expect("200", "POST doc:2/open-tokens", `{"identity":"bob","permission":"listen"}`).field("token")).
		expect("403 permission_denied", "POST doc:2/calls/add", "")
	_, err := b.c.admin.RevokeAPIToken(rig.Context(t), "issuer")
	rig.Must(t, err)
	page.expect("401 token_expired", "POST doc:2/calls/whoami", "")
}

func testRevocations(t *testing.T, b client) {
	shop := b.as(b.c.createToken(t, admin.APITokenRequest{Name: "revoker", Prefix: "doc:"}))
	b.expect("201", "PUT doc:3", "")
	b.expect("201", "PUT doc:4", "")
	mallory := b.user("mallory").at(1)
	stream := mallory.listen("doc:3/pushes").expect("0")
	shop.expect("400 bad_request", "POST doc:3/revocations", "")
	shop.expect("200", "POST doc:3/revocations", `{"identity":"mallory","for_s":3600}`)
	stream.expect("end revoked")
	mallory.expect("401 revoked", "POST doc:3/calls/add", "")
	mallory.expect("200 1", "POST doc:4/calls/add", "")

	shop.expect("403 permission_denied", "POST /v1/revocations", `{"identity":"mallory"}`)
	b.expect("200", "POST /v1/revocations", `{"identity":"mallory"}`)
	mallory.expect("401 revoked", "POST doc:4/calls/add", "")
	mallory.expect("401 revoked", "GET /v1/sessions", "")
}
