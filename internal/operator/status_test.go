package operator

import (
	"testing"

	"github.com/baton-cluster/baton/store"
)

// TestExpiryOfASession is none while an alarm keeps it, though no client is attached.
func TestExpiryOfASession(t *testing.T) {
	for _, c := range []struct {
		s    store.Summary
		want int64
	}{
		{store.Summary{TTLUS: 60e6, ExpiresUS: 100e6}, 30},
		{store.Summary{TTLUS: 60e6, ExpiresUS: 50e6}, 0},
		{store.Summary{TTLUS: 60e6, DueUS: 100e6}, -1},
		{store.Summary{TTLUS: 60e6, Attached: 1}, -1},
	} {
		if got := (&Operator{}).sessionInfo(c.s, 70e6).ExpiresInS; got != c.want {
			t.Errorf("%+v: expires in %d s, want %d", c.s, got, c.want)
		}
	}
}

// TestTolerance: a cluster that writes is never said to be short of a majority, though
// its nodes are new or have other faults.
func TestTolerance(t *testing.T) {
	for _, c := range []struct {
		sound, quorum int
		led           bool
		want          int
	}{{3, 2, true, 1}, {0, 2, true, 0}, {1, 2, false, -1}, {2, 2, false, 0}} {
		if got := failureTolerance(c.sound, c.quorum, c.led); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}
