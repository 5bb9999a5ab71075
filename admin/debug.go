package admin

import "context"

// Debug is one node's part of a debug bundle. It has no keys, no secrets and no
// session's state.
type Debug struct {
	Node       string  `json:"node"`
	Version    string  `json:"version"`
	Faults     []Fault `json:"faults"`
	Log        string  `json:"log"`        // its last lines, from level info on
	Metrics    string  `json:"metrics"`    // as Prometheus reads them
	Goroutines string  `json:"goroutines"` // stacks, and how many have each
	Heap       []byte  `json:"heap"`       // a profile, as go tool pprof reads it
}

// Debug returns the debug data of the node at the first address that answers.
func (a *Client) Debug(ctx context.Context) (Debug, error) {
	return call(ctx, a, MethodDebug, struct{}{})
}
