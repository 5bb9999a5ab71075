package recovery

import (
	"slices"
	"strings"

	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// The values of Moment.Access.
const (
	LatestAccess   = "latest"
	RestoredAccess = "restored"
)

// Withdrawal is a revocation, or the replacement of a secret, that has come after the restored moment.
type Withdrawal struct {
	Text string `json:"text"`
	// Subject is what Moment.Without takes to leave it out.
	Subject string `json:"subject"`
	// Outcome is "applied", "left out", or "lifted" if it was lifted again before the backup's end.
	Outcome string `json:"outcome"`
}

// chooseLaterAccess decides what a restore repeats of the later changes of access. A cell that returns into a cluster follows
// that cluster's settings, so nobody has to choose those.
func (m Moment) chooseLaterAccess(later archive.LaterAccess, beginsCluster bool) (chosen store.LaterAccess, list []Withdrawal, _ error) {
	unused := slices.Clone(m.Without)
	for _, w := range later.Withdrawals {
		names := func(subject string) bool { return subject == w.Subject || w.By != "" && subject == "by:"+w.By }
		outcome := "applied"
		switch {
		case slices.ContainsFunc(m.Without, names):
			outcome, unused = "left out", slices.DeleteFunc(unused, names)
		case w.IsLifted:
			outcome = "lifted"
		default:
			chosen.Withdrawals = append(chosen.Withdrawals, w.Command)
		}
		list = append(list, Withdrawal{w.Text, w.Subject, outcome})
	}
	switch {
	case len(unused) > 0:
		return chosen, nil, wire.Errorf(wire.Code_BAD_REQUEST,
			"the backup has no later revocation %q: name one as token:NAME, user:NAME, session:ID or by:OPERATOR", unused[0])
	case len(later.Changes) == 0 || !beginsCluster || m.Access == RestoredAccess:
	case m.Access == LatestAccess:
		chosen.Settings = &later.Settings
	default:
		return chosen, nil, wire.Errorf(wire.Code_BAD_REQUEST,
			"operators, lock-outs or access rules have changed after that moment:\n  %s\n"+
				"Add `--access latest` to keep these changes, or `--access restored` to undo them, as after a theft",
			strings.Join(later.Changes, "\n  "))
	}
	return chosen, list, nil
}
