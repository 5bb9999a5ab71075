package transport

import (
	"testing"

	"github.com/hashicorp/raft"
)

// TestPortions: what goes to a server at once is bounded in bytes, and is one entry
// at least.
func TestPortions(t *testing.T) {
	for name, c := range map[string]struct{ sizes, want []int }{
		"small ones":        {[]int{100, 200, 300}, []int{100, 200, 300}},
		"just fit":          {[]int{appendBytesMax / 2, appendBytesMax / 2}, []int{appendBytesMax / 2, appendBytesMax / 2}},
		"do not fit":        {[]int{appendBytesMax / 2, appendBytesMax/2 + 1, 1}, []int{appendBytesMax / 2}},
		"one larger":        {[]int{appendBytesMax + 1, 1}, []int{appendBytesMax + 1}},
		"a heartbeat":       {nil, nil},
		"many of 1 MiB":     {[]int{1 << 20, 1 << 20, 1 << 20, 1 << 20, 1 << 20, 1 << 20}, []int{1 << 20, 1 << 20}},
		"empty ones at end": {[]int{appendBytesMax, 0, 0, 1}, []int{appendBytesMax, 0, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			req := &raft.AppendEntriesRequest{}
			for _, n := range c.sizes {
				req.Entries = append(req.Entries, &raft.Log{Data: make([]byte, n)})
			}
			truncateEntries(req)
			if len(req.Entries) != len(c.want) {
				t.Fatalf("%d entries, want %d", len(req.Entries), len(c.want))
			}
		})
	}
}
