package cli

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/archive"
)

// printBackupStatus prints the lines of "status" about backups.
func printBackupStatus(w io.Writer, st admin.Status, now time.Time) {
	b := st.Backup
	line := fmt.Sprintf("backups every %s to %s, ", formatDays(b.EveryUS), b.Target)
	if b.Encrypted {
		line = "encrypted " + line
	}
	line += fmt.Sprintf("kept %s\n  ", formatRetention(b.RetainUS))
	if b.Last.IsZero() {
		line += "none seen yet"
	} else {
		line += fmt.Sprintf("the newest %s ago", formatDays(max(now.Sub(b.Last), 0).Microseconds()))
	}
	switch {
	case b.AwaitsBase:
		line += fmt.Sprintf("; the last %s cannot be restored until a base is written", formatDays(b.UnarchivedUS))
	case b.UnarchivedUS > 0:
		line += fmt.Sprintf("; a write has waited for %s", formatDays(b.UnarchivedUS))
	case st.HasAllChains():
		line += "; no write is waiting"
	}
	if b.Halted { // the verdict has the error
		line += "\n  HALTED"
	} else if b.Error != "" {
		line += "\n  FAILING: " + b.Error
	}
	fmt.Fprintln(w, line)
	if !b.First.IsZero() {
		fmt.Fprintf(
			w,
			"  the oldest moment that can be restored is %s; the backups have %s\n",
			archive.FormatTime(b.First),
			formatSize(b.Bytes),
		)
	}
	for _, chain := range b.Chains {
		fmt.Fprintf(w, "  chain %s\n", chain.Name)
	}
	for _, loss := range b.Losses {
		fmt.Fprintf(w, "  the backups of cell %s have lost files, so the moments between %s and %s cannot be restored\n",
			loss.Cell, archive.FormatTime(loss.From), archive.FormatTime(loss.To))
	}
	if !b.LastGap.IsZero() && (b.RetainUS == 0 || now.Sub(b.LastGap).Microseconds() < b.RetainUS) {
		fmt.Fprintf(w, "  the backups have a gap after %s: see `baton snapshot list`\n", archive.FormatTime(b.LastGap))
	}
	if b.ClockStepUS != 0 {
		direction := "ahead of"
		if b.ClockStepUS < 0 {
			direction = "behind"
		}
		fmt.Fprintf(w, "  the clocks are %s %s the time of the backups, so --at refuses the times since their step: check the clocks\n",
			formatDays(max(b.ClockStepUS, -b.ClockStepUS)), direction)
	}
	for _, p := range b.Unreachable {
		if !slices.Contains(b.Copies, p.Node) {
			fmt.Fprintf(w, "  node %s cannot use the target of the backups: %s\n", p.Node, p.Error)
		}
	}
}
