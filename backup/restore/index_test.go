package restore

import (
	"fmt"
	"slices"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestEachSessionAppearsOnce: the entries of a handoff from file 0 to file 1 lie in different runs.
func TestEachSessionAppearsOnce(t *testing.T) {
	x, err := collect(nil, func(c *collector) error {
		add := func(id string, file int, kind entryKind) {
			e := &indexEntry{File: file, Kind: kind}
			e.ID, e.Keys = id, file
			c.into.index.add(e)
		}
		add("stays", 0, servedCopy)
		add("saved before its export", 0, servedCopy)
		for _, id := range []string{"under way", "imported", "closed after its import"} {
			add(id, 0, departedCopy)
		}
		c.into.index.flush()
		add("saved before its export", 1, servedCopy)
		add("imported", 1, servedCopy)
		c.into.index.flush()
		for _, id := range []string{"saved before its export", "imported", "closed after its import"} {
			add(id, 1, importMark)
		}
		return nil
	})
	rig.Must(t, err)
	defer x.Close()
	var got []string
	for s, err := range x.Sessions() {
		rig.Must(t, err)
		got = append(got, fmt.Sprint(s.ID, " ", s.Keys))
	}
	if want := []string{"imported 1", "saved before its export 1", "stays 0", "under way 0"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
