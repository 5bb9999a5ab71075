package recovery

import (
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// A new cluster has one voter, so no majority can outvote a wrong clock. It takes this machine's clock for the date. If the
// former state gives a reason to doubt that clock, only the operator can tell whether it is right.

// dateOf returns the cluster's date at the last entry of a state, or the zero time if the cluster had none.
func dateOf(st *store.Store) time.Time {
	if us := st.SnapshotTime().UnixUS; us != 0 {
		return time.UnixMicro(us).UTC()
	}
	return time.Time{}
}

// checkClock returns BAD_REQUEST if a state gives a reason to doubt that the date is now, unless the operator trusts the clock.
// survivor is the id of the node that Recover works on, or "" in a restore. Only Recover doubts a long gap, because an old
// backup is normal.
func (c NewCluster) checkClock(st *store.Store, survivor string, now time.Time) error {
	date, clocks := dateOf(st), st.WallClock()
	if c.TrustClock || date.IsZero() {
		return nil
	}
	var doubt string
	switch gap, record := now.Sub(date), clocks.ClockOf(survivor); {
	case gap < -wire.DateTolerance:
		doubt = "the clock is behind the state"
	case survivor != "" && gap > wire.TimeJumpMax:
		doubt = "the clock is over a day ahead of the state"
	case record != nil && !clocks.ShowsDate(record):
		shown := date.Add(time.Duration(record.GetOffsetUs()-clocks.GetOffsetUs()) * time.Microsecond)
		doubt = "at the time of the state, this clock showed " + shown.Format(time.RFC3339)
	default:
		return nil
	}
	return wire.Errorf(
		wire.Code_BAD_REQUEST,
		"this machine's clock shows %s, and the state is of %s: %s. Sessions and tokens will end by this clock. "+
			"If it is wrong, correct it and run this again; if it is right, add --trust-clock",
		now.UTC().Format(time.RFC3339),
		date.Format(time.RFC3339),
		doubt,
	)
}
