package operator

import (
	"testing"

	"github.com/baton-cluster/baton/admin"
)

// checkIntervals must see what it is for.
func TestVerifySeesTwoOwnersAndOverlaps(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		intervals             []admin.OwnershipInterval
		doubleOwned, overlaps int
	}{
		"clean": {[]admin.OwnershipInterval{
			{Session: "s", Epoch: 1, Worker: "n1", First: 10, Last: 20},
			{Session: "s", Epoch: 2, Worker: "n2", First: 21, Last: 30},
			{Session: "t", Epoch: 1, Worker: "n2", First: 5, Last: 40},
		}, 0, 0},
		"two owners of one epoch": {[]admin.OwnershipInterval{
			{Session: "s", Epoch: 1, Worker: "n1", First: 10, Last: 20},
			{Session: "s", Epoch: 1, Worker: "n2", First: 21, Last: 30},
		}, 1, 0},
		"two incarnations of one epoch": {[]admin.OwnershipInterval{
			{Session: "s", Epoch: 1, Worker: "n1", Incarnation: 3, First: 10, Last: 20},
			{Session: "s", Epoch: 1, Worker: "n1", Incarnation: 4, First: 21, Last: 30},
		}, 1, 0},
		"an earlier record of the old epoch reaches further": {[]admin.OwnershipInterval{
			{Session: "s", Epoch: 1, Worker: "n1", First: 10, Last: 60},
			{Session: "s", Epoch: 1, Worker: "n1", First: 15, Last: 20},
			{Session: "s", Epoch: 2, Worker: "n2", First: 30, Last: 70},
		}, 0, 1},
		"the epoch before the last served on": {[]admin.OwnershipInterval{
			{Session: "s", Epoch: 1, Worker: "n1", First: 10, Last: 60},
			{Session: "s", Epoch: 2, Worker: "n2", First: 61, Last: 61},
			{Session: "s", Epoch: 3, Worker: "n3", First: 55, Last: 70},
		}, 0, 1},
		"the old epoch served on": {[]admin.OwnershipInterval{
			{Session: "s", Epoch: 1, Worker: "n1", First: 10, Last: 25},
			{Session: "s", Epoch: 2, Worker: "n2", First: 21, Last: 30},
		}, 0, 1},
	} {
		var v admin.Verdict
		checkIntervals(&v, tc.intervals)
		if v.DoubleOwned != tc.doubleOwned || v.Overlaps != tc.overlaps || len(v.Violations) != tc.doubleOwned+tc.overlaps {
			t.Errorf("%s: %+v", name, v)
		}
	}
}
