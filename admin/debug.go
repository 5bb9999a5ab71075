package admin

import "context"

// Debug is one node's part of a debug bundle. It contains no keys, secrets or session state.
type Debug struct {
	Node       string  `json:"node"`
	Version    string  `json:"version"`
	Faults     []Fault `json:"faults"`
	Log        string  `json:"log"`        // its last lines, from level info on
	Metrics    string  `json:"metrics"`    // in Prometheus's text format
	Goroutines string  `json:"goroutines"` // stacks, with the number of goroutines for each
	Heap       []byte  `json:"heap"`       // a profile, for go tool pprof
}

// Debug returns the debug data of the first node that responds.
func (a *Client) Debug(ctx context.Context) (Debug, error) {
	return call(ctx, a, MethodDebug, struct{}{})
}
