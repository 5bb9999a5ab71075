package admin

import (
	"crypto/rand"
	"errors"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

// The leader's side of drains and rebalances. All of it but the plan is the
// log's: a leader that dies in any of these calls leaves a job that is there or
// is not, and the nonce makes asking again harmless.

// PaceOptions bound what a job does to clients. Zero: no bound of its own.
type PaceOptions struct {
	// MaxPause: p99 of the measured pauses is kept at or below it, by slowing
	// down.
	MaxPause time.Duration `json:"-"`
	// Rate is moves begun in a second, Concurrency moves under way.
	Rate        uint32 `json:"rate,omitempty"`
	Concurrency uint32 `json:"concurrency,omitempty"`
	MaxPauseUS  int64  `json:"max_pause_us,omitempty"` // MaxPause as it travels
}

func (p PaceOptions) packed() PaceOptions {
	p.MaxPauseUS = p.MaxPause.Microseconds()
	return p
}

// Proto is nil where nothing is asked for.
func (p PaceOptions) Proto() *wire.Pace {
	if p.MaxPauseUS <= 0 && p.Rate == 0 && p.Concurrency == 0 {
		return nil
	}
	return &wire.Pace{MaxPauseUs: uint64(max(p.MaxPauseUS, 0)), Rate: p.Rate, Concurrency: p.Concurrency}
}

// JobReq asks for a drain (with Node) or a rebalance.
type JobReq struct {
	PaceOptions
	Nonce      []byte `json:"nonce"`
	Node       string `json:"node,omitempty"`
	DeadlineUS int64  `json:"deadline_us,omitempty"`
	Priority   uint32 `json:"priority,omitempty"`
	Placement  string `json:"placement,omitempty"`
	MaxMoves   int    `json:"max_moves,omitempty"`
	DryRun     bool   `json:"dry_run,omitempty"`
	By         string `json:"by,omitempty"`
}

// JobUpdate pauses, resumes, cancels or paces an open job.
type JobUpdate struct {
	PaceOptions
	Job        uint64 `json:"job"`
	Action     string `json:"action"` // pause, resume, cancel, pace
	DeadlineUS int64  `json:"deadline_us,omitempty"`
	By         string `json:"by,omitempty"`
}

type JobRef struct {
	Job   uint64 `json:"job,omitempty"` // 0: all
	Limit int    `json:"limit,omitempty"`
}

func NewNonce() ([]byte, error) {
	nonce := make([]byte, wire.IDBytes)
	_, err := rand.Read(nonce)
	return nonce, err
}

// NoLeader returns the error for a caller after NOT_LEADER, by which nodes
// report that nothing was done.
func NoLeader(err error) error {
	if e := (*wire.Error)(nil); errors.As(err, &e) && e.Code == wire.Code_NOT_LEADER {
		return wire.Errorf(wire.Code_UNAVAILABLE, "%s", e.Message)
	}
	return err
}

type SessionRef struct {
	ID string `json:"id"`
}

type NodeRef struct {
	Node string `json:"node"`
	By   string `json:"by,omitempty"`
}

// MigrateRequest asks for one session to be moved.
type MigrateRequest struct {
	Session    string `json:"session"`
	To         string `json:"to"`     // node name or id; empty: the cluster chooses
	Reason     string `json:"reason"` // planned_maintenance, load_balancing, health_degradation, admin_request (default), user_requested, emergency
	DeadlineUS int64  `json:"deadline_us"`
	Priority   uint32 `json:"priority"` // 1 (first) to 5
	By         string `json:"by"`
	// Metadata are notes that are kept with the migration's record: at most 16,
	// keys of 64 bytes and values of 256.
	Metadata map[string]string `json:"metadata,omitempty"`
}

type MigrationsReq struct {
	Limit int `json:"limit"`
}

type AbortReq struct {
	Migration uint64 `json:"migration"`
}

// SessionFilter selects sessions. A listing is by id: the next page begins After the last
// id of the one before.
type SessionFilter struct {
	Owner  string `json:"owner,omitempty"`  // node name or id; empty: all
	Prefix string `json:"prefix,omitempty"` // of the ids
	After  string `json:"after,omitempty"`  // only ids above
	Limit  int    `json:"limit,omitempty"`  // 0: all
}

// SessionsPageMax bounds one response, which must fit a frame. Client requests longer lists page by page.
const SessionsPageMax = 5000
