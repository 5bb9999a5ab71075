// Package loginop has the types in which the HTTP API passes the operations on web servers' logins to package
// server/internal/logins, which runs them. sdk/LOGINS.md describes their fields. The package has no rules.
package loginop

import "github.com/baton-cluster/baton/internal/wire"

// Sender is the origin of an operation. Its permissions have been checked.
type Sender struct {
	Site   string
	Caller *wire.ExternalCaller
	// Key is the request's idempotency key. A save or an end of one login needs one.
	Key string
	// Body is the request as it was sent. A repeat of a save must have the same.
	Body []byte
}

// Read is a load or a prolonging. Only the latter has timeouts.
type Read struct {
	Prolongs    bool   `json:"-"`
	Cookie      string `json:"cookie"`
	LoadedTTLMS uint64 `json:"loaded_ttl_ms"`
	TTLMS       uint64 `json:"ttl_ms"`
	DeadlineMS  uint64 `json:"deadline_ms"`
}

// Save creates or changes a login.
type Save struct {
	Cookie     string             `json:"cookie"`
	NewCookie  string             `json:"new_cookie"`
	LoadedUser string             `json:"loaded_user"`
	User       string             `json:"user"`
	Value      *[]byte            `json:"value"`
	Fields     map[string]*[]byte `json:"fields"`
	TTLMS      uint64             `json:"ttl_ms"`
	ExactTTL   bool               `json:"exact_ttl"`
	DeadlineMS uint64             `json:"deadline_ms"`
}

// End is a logout.
type End struct {
	Cookie     string `json:"cookie"`
	LoadedUser string `json:"loaded_user"`
}

// Op is a valid Read, Save or End, which is ready to be served.
type Op struct {
	// Req is the request to the leader. Other packages only read its session, to find the login's cell.
	Req *wire.UnownedReq
	// Sequel is nil, or must be served after this operation, if that has the outcome Done.
	Sequel *Op
}

// Outcome says what an operation has done.
type Outcome string

// The outcomes.
const (
	Done    Outcome = "done"
	Refused Outcome = "refused"
	Ended   Outcome = "ended"
)

// Result is the leader's response to an Op. It has an outcome or an error, and is zero if there was no response.
type Result struct {
	Outcome Outcome
	Err     error
	Leader  string // the id of the node that has responded
	// Handle is the login's id within its site, if the outcome is Done.
	Handle string
	// Login and ProlongInUS belong to a load. A match also has LeftUS.
	Login               *wire.StoredLogin
	ProlongInUS, LeftUS uint64
}

// Watched is a login, with the user that it had when its back end began to watch it.
type Watched struct {
	Cookie string `json:"cookie"`
	User   string `json:"user"`
}

// Listed is one of a user's logins.
type Listed struct {
	Handle string
	Login  *wire.StoredLogin
}

// Import is one step of an import. The first has no run, the next ones have Confirm or Logins, and the last ones have Finish.
type Import struct {
	Run     uint64     `json:"run"`
	Live    bool       `json:"live"`
	Confirm []Imported `json:"confirm"`
	Logins  []Imported `json:"logins"`
	Finish  bool       `json:"finish"`
	After   string     `json:"after"`
}

// ImportResult is the response to a step of an import.
type ImportResult struct {
	Run uint64 `json:"run"`
	// Confirms is set if all cells have level 7, and so accept Live, Confirm and tags.
	Confirms bool `json:"confirms,omitempty"`
	// Send has the indexes of the logins in Confirm that were not confirmed.
	Send []int `json:"send,omitempty"`
	// Next is the After of a further last step, if there must be one.
	Next string `json:"next,omitempty"`
}

// Imported is a login of another store.
type Imported struct {
	CookieSHA256 []byte             `json:"cookie_sha256"`
	Tag          []byte             `json:"tag"`
	User         string             `json:"user"`
	Value        []byte             `json:"value"`
	Fields       map[string]*[]byte `json:"fields"`
	TTLMS        uint64             `json:"ttl_ms"`
	TTLLeftMS    uint64             `json:"ttl_left_ms"`
	DeadlineMS   uint64             `json:"deadline_ms"`
}

// Matches is what a site has of the logins in its former store.
type Matches struct {
	Cluster    string
	ImportedUS uint64 // the Unix time of the site's last import or reset
	Users      uint64 // the number of all its logins that have a user
	// Logins has the outcome Done or Ended for each of the first hashes.
	Logins []Result
}
