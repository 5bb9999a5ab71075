package group

import (
	"testing"
	"time"
)

// TestFirstWriteAfterALull: a commit index that stood still because there was nothing to
// commit is no fault.
func TestFirstWriteAfterALull(t *testing.T) {
	t.Parallel()
	var h health
	h.commitStalledFor(7, 7, time.Minute)
	if d := h.commitStalledFor(7, 8, 2*time.Minute); d != 0 {
		t.Errorf("an entry that was just written has waited for %v", d)
	}
	if d := h.commitStalledFor(7, 8, 3*time.Minute); d != time.Minute {
		t.Errorf("an entry that is there for a minute has waited for %v", d)
	}
}
