package admin

import (
	"context"
	"time"
)

// Failover is how the sessions of a node that was lost got new owners, by the
// leader that saw to it. Times are of its clock; zero: not, or not yet.
type Failover struct {
	Node        string `json:"node"`
	Incarnation uint64 `json:"incarnation"`
	Why         string `json:"why"`
	// SuspectedAt is when the node was first taken for dead, PromisesOutAt when
	// nothing stood in the way of a fence any more, FencedAt when that had
	// committed.
	SuspectedAt   time.Time `json:"suspected_at,omitzero"`
	PromisesOutAt time.Time `json:"promises_out_at,omitzero"`
	FencedAt      time.Time `json:"fenced_at,omitzero"`
	// AssignedAt is when the last of Sessions, those that had clients, had a new
	// owner.
	AssignedAt time.Time `json:"assigned_at,omitzero"`
	Sessions   int       `json:"sessions"`
}

// Failovers returns the latest failovers that the present leader handled.
func (a *Client) Failovers(ctx context.Context) ([]Failover, error) {
	return call(ctx, a, MethodFailovers, struct{}{})
}

// Killed is when a node was made to end, by the clock of the node that was asked.
type Killed struct {
	Node   string    `json:"node"`
	Leader bool      `json:"leader"` // it led
	At     time.Time `json:"at"`
}

// Kill makes a node end at once, without a drain and without a word to anybody, to
// rehearse a failover. The node asked must be another one. Refused unless the
// cluster is healthy and can lose a voter (QUORUM_AT_RISK), and where the node's
// program does not allow it (Config.OnKill: NOT_AUTHORISED).
func (a *Client) Kill(ctx context.Context, node string) (Killed, error) {
	return call(ctx, a, MethodKill, NodeRef{Node: node})
}
