package recovery

import (
	"fmt"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// A new cluster has one voter, so no majority can outvote a wrong clock. It takes this machine's clock for the date. If the
// former state gives a reason to doubt that clock, only the operator can tell whether it is right.

// clockTolerance is the largest error of a clock that is no reason for doubt.
const clockTolerance = time.Minute

// dateOf returns the cluster's date at the last entry of a state, or the zero time if the cluster had none.
func dateOf(st *store.Store) time.Time {
	if us := st.SnapshotTime().UnixUS; us != 0 {
		return time.UnixMicro(us).UTC()
	}
	return time.Time{}
}

// checkClock returns BAD_REQUEST if a state gives a reason to doubt that the date is now, unless the operator trusts the clock.
// survivor is the id of the node that Recover works on, or "" in a restore, whose backup may have any age.
func (c NewCluster) checkClock(st *store.Store, survivor string, now time.Time) error {
	date, clocks := dateOf(st), st.WallClock()
	if c.TrustClock || date.IsZero() {
		return nil
	}
	var offBy time.Duration
	if record := clocks.ClockOf(survivor); record != nil {
		offBy = (time.Duration(record.GetOffsetUs()-clocks.GetOffsetUs()) * time.Microsecond).Abs()
	}
	var doubt string
	switch gap := now.Sub(date); {
	case gap < -clockTolerance:
		doubt = "which is before the date of this state, " + date.Format(time.RFC3339)
	case survivor != "" && gap > wire.TimeJumpMax:
		doubt = "which is over a day after the date of this state, " + date.Format(time.RFC3339)
	case offBy > clockTolerance:
		doubt = fmt.Sprintf("and was %v off when the cluster last ran", offBy.Round(time.Second))
	default:
		return nil
	}
	return wire.Errorf(
		wire.Code_BAD_REQUEST,
		"this machine's clock shows %s, %s; a wrong clock would end sessions and tokens early, or keep them too long: "+
			"correct the clock, and add --trust-clock once it is right",
		now.UTC().Format(time.RFC3339),
		doubt,
	)
}
