package backend

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/baton-cluster/baton/internal/api"
)

// Logins has the operations on the logins of one site, from which a session store for a web framework is built. Package
// scsstore is such a store, and sdk/LOGINS.md has the rules. Logins is safe for concurrent use.
//
// Its requests are retried like all others, with two exceptions, which keep a site's workers free. A full budget or quota
// fails a request at once. And once an outage has outlasted a deadline, requests fail at once with [baton.CodeUnavailable],
// apart from one a second, whose success ends that state.
type Logins struct {
	client *Client
	path   string
}

// Logins returns the operations for a site. The site's name has 1 to 63 lower-case letters, digits, dots, hyphens and
// underscores; any other fails with [baton.CodeBadRequest]. The client's token must cover the prefix "login:SITE:".
func (c *Client) Logins(site string) (*Logins, error) {
	if err := api.CheckSite(site); err != nil {
		return nil, err
	}
	return &Logins{client: c, path: "logins/" + site + "/"}, nil
}

// Outcome says whether an operation on a login has taken effect. If the cluster could not run the operation, the method
// returns an error instead.
type Outcome string

const (
	// Done means that the operation has taken effect.
	Done Outcome = "done"
	// Refused means that the login's cookie or user has changed since the request loaded the login.
	Refused Outcome = "refused"
	// Ended means that the login has ended, or that its user was logged out already.
	Ended Outcome = "ended"
)

// Login is a stored login.
type Login struct {
	// ID stays the same when the cookie is rotated. It is no secret.
	ID   string
	User string // empty for an anonymous login
	// Value is the login's data as the web framework has encoded it, apart from Fields. Fields holds the independent fields:
	// values that are stored one by one, so that parallel requests keep each other's changes.
	Value  []byte
	Fields map[string][]byte
	// TTL is the idle timeout, or 0 for none. Before the time ProlongAt, [Logins.Prolong] would write nothing, so you can
	// skip that call. Only Load sets these two fields.
	TTL       time.Duration
	ProlongAt time.Time
	// UserSince is when the login got its user. LastUsed is when it was last saved, or prolonged with an effect. Only List sets
	// them.
	UserSince, LastUsed time.Time
}

// loginJSON is a login in a response, or the whole response to an operation on one login.
type loginJSON struct {
	Outcome     Outcome           `json:"outcome"`
	ID          string            `json:"id"`
	User        string            `json:"user"`
	Value       []byte            `json:"value"`
	Fields      map[string][]byte `json:"fields"`
	TTLMS       int64             `json:"ttl_ms"`
	DeadlineMS  int64             `json:"deadline_ms"`
	ProlongInMS int64             `json:"prolong_in_ms"`
	UserSinceMS int64             `json:"user_since_ms"`
	UsedMS      int64             `json:"used_ms"`
	LeftMS      int64             `json:"left_ms"`
}

// responseJSON is the response to any operation.
type responseJSON struct {
	loginJSON
	Logins []*loginJSON `json:"logins"`
	Next   string       `json:"next"`
	Count  int          `json:"count"`
	Run    uint64       `json:"run"`
	Ended  []int        `json:"ended"`

	// Of an import and of the way back:
	Confirms   bool   `json:"confirms"`
	Send       []int  `json:"send"`
	Cluster    string `json:"cluster"`
	ImportedMS int64  `json:"imported_ms"`
}

// decode may change text. It decodes a value at the end by itself, because package json would scan it three times, which costs
// more than the rest of a load. No string can contain the text that begins that member.
func (r *responseJSON) decode(text []byte) error {
	before, last, found := bytes.Cut(text, []byte(`,"value":"`))
	if encoded, isLast := bytes.CutSuffix(last, []byte(`"}`)); found && isLast {
		if value, err := base64.StdEncoding.AppendDecode(nil, encoded); err == nil {
			r.Value = value
			text = append(before, '}')
		}
	}
	return json.Unmarshal(text, r)
}

// requestJSON is the body of any operation.
type requestJSON struct {
	Cookie      string            `json:"cookie,omitzero"`
	NewCookie   string            `json:"new_cookie,omitzero"`
	LoadedUser  string            `json:"loaded_user,omitzero"`
	User        string            `json:"user,omitzero"`
	Value       []byte            `json:"value,omitzero"`
	Fields      map[string][]byte `json:"fields,omitzero"`
	LoadedTTLMS int64             `json:"loaded_ttl_ms,omitzero"`
	TTLMS       int64             `json:"ttl_ms,omitzero"`
	ExactTTL    bool              `json:"exact_ttl,omitzero"`
	DeadlineMS  int64             `json:"deadline_ms,omitzero"`
	ID          string            `json:"id,omitzero"`
	Except      string            `json:"except,omitzero"`
	After       string            `json:"after,omitzero"`

	// Of an import, of each of its logins, and of the way back:
	Run          uint64         `json:"run,omitzero"`
	Live         bool           `json:"live,omitzero"`
	Confirm      []*requestJSON `json:"confirm,omitzero"`
	Logins       []*requestJSON `json:"logins,omitzero"`
	Finish       bool           `json:"finish,omitzero"`
	CookieSHA256 []byte         `json:"cookie_sha256,omitzero"`
	TTLLeftMS    int64          `json:"ttl_left_ms,omitzero"`
	Tag          []byte         `json:"tag,omitzero"`
	Hashes       [][]byte       `json:"hashes,omitzero"`
}

// cookieBytesMax is the most that browsers keep of a cookie (RFC 6265, section 6.1).
const cookieBytesMax = 4096

// Load returns the login that has a cookie, or nil if there is none. It does not prolong the login.
func (l *Logins) Load(ctx context.Context, cookie string) (*Login, error) {
	if len(cookie) > cookieBytesMax {
		return nil, nil
	}
	sent := time.Now()
	r, err := l.send(ctx, "load", "", &requestJSON{Cookie: cookie})
	isPastDeadline := r.DeadlineMS != 0 && r.DeadlineMS <= sent.UnixMilli() // just after an outage, the cluster's clock is behind
	if err != nil || r.Outcome != Done || isPastDeadline {
		return nil, err
	}
	prolongIn := time.Duration(min(r.ProlongInMS, api.TTLNever.Milliseconds())) * time.Millisecond
	ttl := time.Duration(r.TTLMS) * time.Millisecond
	return &Login{ID: r.ID, User: r.User, Value: r.Value, Fields: r.Fields, TTL: ttl, ProlongAt: sent.Add(prolongIn)}, nil
}

// Prolong restarts the idle timeout of the login that has a cookie, and reports whether there is such a login.
func (l *Logins) Prolong(ctx context.Context, cookie string) (isValid bool, _ error) {
	return l.ProlongWithTTL(ctx, cookie, 0, 0)
}

// ProlongWithTTL is like Prolong for a site whose idle timeout may have changed. ttl replaces the login's TTL if that is still
// loadedTTL.
func (l *Logins) ProlongWithTTL(ctx context.Context, cookie string, loadedTTL, ttl time.Duration) (isValid bool, _ error) {
	r, err := l.send(ctx, "prolong", "", &requestJSON{Cookie: cookie, LoadedTTLMS: ttlToMS(loadedTTL), TTLMS: ttlToMS(ttl)})
	return r.Outcome == Done, err
}

func ttlToMS(ttl time.Duration) int64 {
	if ttl == 0 {
		return 0
	}
	return max(ttl.Milliseconds(), 1)
}

func deadlineToMS(deadline time.Time) int64 {
	if deadline.IsZero() {
		return 0
	}
	return max(deadline.UnixMilli(), 1)
}

// Save describes a change of a login, or a new login.
type Save struct {
	// Cookie and LoadedUser are the cookie and the user that the login had when this request loaded it or last saved it. Both
	// are empty for a new login.
	Cookie, LoadedUser string
	// NewCookie, if set, replaces Cookie. If LoadedUser is set, NewCookie must come from [RotatedCookie]. Otherwise NewCookie
	// is any text with at least 100 random bits, and the login gets a new ID.
	NewCookie string
	// User is the login's user from now on: at most 256 bytes of UTF-8, or empty for an anonymous login. A save with a
	// LoadedUser and an empty User is a logout.
	User string

	// Value replaces the login's value, its TTL and its deadline, unless it is nil. A new cookie or a new user requires it.
	Value []byte
	// TTL is the idle timeout: at least a second, or 0 for none. The cluster adds a grace period of an eighth of TTL, so that
	// most calls of [Logins.Prolong] need not write.
	TTL time.Duration
	// ExactTTL turns off the grace period that is added to TTL. Set it if the site does not prolong a login in each request.
	ExactTTL bool
	// Deadline is when the login ends even if it is in use, or zero.
	Deadline time.Time

	// Fields sets independent fields (see [Login]); a nil value deletes its field. If the save changes the cookie or the
	// user, the stored fields that are not in Fields are deleted.
	Fields map[string][]byte
}

// RotatedCookie returns a new random cookie for the login with the given ID.
func RotatedCookie(id string) string {
	return id + "." + strings.ToLower(rand.Text()[:api.CookieSecretChars])
}

// Save stores a change of a login atomically, and restarts the login's idle timeout. If the outcome is Done, Save returns the
// login's ID.
//
// After any other outcome the change was not stored. If the save is a logout, Ended means that the user is logged out all the
// same. If a logout has too much data to store, Save ends the login instead.
//
// Errors: [baton.CodeBudgetExceeded], [baton.CodeQuotaExceeded], and [baton.CodeRequestTooLarge] above about 750 KiB.
func (l *Logins) Save(ctx context.Context, s Save) (id string, _ Outcome, _ error) {
	body := &requestJSON{
		Cookie:     s.Cookie,
		NewCookie:  s.NewCookie,
		LoadedUser: s.LoadedUser,
		User:       s.User,
		Value:      s.Value,
		Fields:     s.Fields,
		ExactTTL:   s.ExactTTL,
		TTLMS:      ttlToMS(s.TTL),
		DeadlineMS: deadlineToMS(s.Deadline),
	}
	r, err := l.send(ctx, "save", rand.Text(), body)
	if isLogout := s.LoadedUser != "" && s.User == ""; isLogout && api.CodeOf(err) == api.RequestTooLarge {
		r.Outcome, err = l.End(ctx, s.Cookie, s.LoadedUser)
		if r.Outcome == Done {
			r.Outcome = Ended
		}
	}
	return r.ID, r.Outcome, err
}

// End ends the login that has the given cookie, as for a logout. loadedUser is the user that the login had when the request
// loaded it, or empty. The outcome is Refused if that user's login has got a new cookie meanwhile, and so still exists. If
// the outcome is Ended and loadedUser is not empty, the request must not save a login with a user afterwards, because that
// would undo the earlier logout.
func (l *Logins) End(ctx context.Context, cookie, loadedUser string) (Outcome, error) {
	r, err := l.send(ctx, "end", rand.Text(), &requestJSON{Cookie: cookie, LoadedUser: loadedUser})
	return r.Outcome, err
}

// List returns the logins of a user, without prolonging them.
func (l *Logins) List(ctx context.Context, user string) (logins []Login, _ error) {
	for body := (&requestJSON{User: user}); ; {
		page, err := l.send(ctx, "list", "", body)
		if err != nil {
			return nil, err
		}
		for _, r := range page.Logins {
			logins = append(logins, Login{
				ID:        r.ID,
				User:      user,
				Value:     r.Value,
				Fields:    r.Fields,
				UserSince: time.UnixMilli(r.UserSinceMS),
				LastUsed:  time.UnixMilli(r.UsedMS),
			})
		}
		if body.After = page.Next; body.After == "" {
			return logins, nil
		}
	}
}

// EndOne ends the login with the given ID if it is a login of that user, and reports whether it was.
func (l *Logins) EndOne(ctx context.Context, user, id string) (bool, error) {
	r, err := l.send(ctx, "end-one", rand.Text(), &requestJSON{User: user, ID: id})
	return r.Outcome == Done, err
}

// EndAll ends the logins of a user, and returns their number. If except is not empty, the login with that ID stays. EndAll
// fails unless every cell (Raft group) of the cluster has answered.
func (l *Logins) EndAll(ctx context.Context, user, except string) (int, error) {
	r, err := l.send(ctx, "end-all", rand.Text(), &requestJSON{User: user, Except: except})
	return r.Count, err
}

// send runs an operation. key is the idempotency key of a write.
func (l *Logins) send(ctx context.Context, operation, key string, body *requestJSON) (r responseJSON, err error) {
	req := l.newRequest(operation, key)
	req.isQuick = body.Cookie != "" || body.NewCookie != "" // it concerns one login
	if req.body, err = body.encode(); err != nil {
		return r, err
	}
	text, err := l.client.outages.guard(ctx, func(ctx context.Context) ([]byte, error) { return l.client.send(ctx, req) })
	if err != nil {
		return r, err
	}
	return decodeResponse(text)
}

func (l *Logins) newRequest(operation, key string) *request {
	return &request{method: http.MethodPost, path: l.path + operation, key: key, isOfKeys: true, isOfLogins: true}
}

// hasInvalidName reports whether JSON would replace bytes of a name, and so could merge two names.
func (body *requestJSON) hasInvalidName() bool {
	for name := range body.Fields {
		if !utf8.ValidString(name) {
			return true
		}
	}
	return !utf8.ValidString(body.User) || slices.ContainsFunc(body.Logins, (*requestJSON).hasInvalidName)
}

func (body *requestJSON) encode() ([]byte, error) {
	if body.hasInvalidName() {
		return nil, api.Errorf(api.BadRequest, "the names of users and of independent fields must be valid UTF-8")
	}
	text, _ := json.Marshal(body) // strings, bytes and numbers always encode
	if len(text) > api.ValueBytesMax {
		return nil, api.Errorf(
			api.RequestTooLarge,
			"a save has at most %d KiB: keep large data elsewhere",
			api.ValueBytesMax*3/4>>10,
		)
	}
	return text, nil
}

func decodeResponse(text []byte) (r responseJSON, _ error) {
	if r.decode(text) != nil || r.Outcome == "" {
		return responseJSON{}, api.Errorf(api.BadPayload, "the response is not that of a node: check the URLs of the nodes")
	}
	return r, nil
}
