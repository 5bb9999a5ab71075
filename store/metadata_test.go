package store

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
)

// Metadata are bounded, and their order is fixed: two replicas must not differ.
func TestMetadataIsChecked(t *testing.T) {
	long := strings.Repeat("x", 300)
	many := make([]*wire.Label, wire.MetadataMax+1)
	for i := range many {
		many[i] = &wire.Label{Key: string(rune('a' + i))}
	}
	for name, list := range map[string][]*wire.Label{
		"no key":    {{Value: "v"}},
		"long key":  {{Key: long}},
		"long":      {{Key: "k", Value: long}},
		"twice":     {{Key: "k"}, {Key: "k"}},
		"unordered": {{Key: "l"}, {Key: "k"}},
		"not text":  {{Key: "k", Value: "\xff"}},
		"too many":  many,
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.open("a", "w1")
			c := h.beginCmd("a", "w2", "n")
			c.GetBegin().Metadata = list
			h.refuse(wire.Code_BAD_REQUEST, c)
			c.GetBegin().Metadata = many[:wire.MetadataMax]
			if m := h.ok(c).Migration; len(m.Metadata) != wire.MetadataMax {
				t.Errorf("on record: %v", m)
			}
		})
	}
}
