package admin

import (
	"context"
	"time"
)

// Failover records how the leader reassigned the sessions of a lost node. Times are by the
// leader's clock, and zero for a step that has not happened.
type Failover struct {
	Node        string `json:"node"`
	Incarnation uint64 `json:"incarnation"`
	Why         string `json:"why"`
	// LostAt is when the failover began: at the last contact with the node if it was the leader, and
	// otherwise at the suspicion. ElectionUS is the time after LostAt for which there was no leader.
	LostAt     time.Time `json:"lost_at,omitzero"`
	ElectionUS int64     `json:"election_us"`
	// SuspectedAt is when the node was first suspected, PromisesOutAt when the promises behind its
	// lease had expired, and FencedAt when the fence was committed.
	SuspectedAt   time.Time `json:"suspected_at,omitzero"`
	PromisesOutAt time.Time `json:"promises_out_at,omitzero"`
	FencedAt      time.Time `json:"fenced_at,omitzero"`
	// AssignedAt is when the last session in use had a new owner. Sessions counts these
	// sessions, and OtherSessions the other awake sessions that have got one.
	AssignedAt    time.Time `json:"assigned_at,omitzero"`
	Sessions      int       `json:"sessions"`
	OtherSessions int       `json:"other_sessions"`
}

// Failovers returns the latest failovers that the present leader handled.
func (a *Client) Failovers(ctx context.Context) ([]Failover, error) {
	return call(ctx, a, MethodFailovers, struct{}{})
}
