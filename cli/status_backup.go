package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/archive"
)

// printBackupStatus prints the lines of "status" about backups.
func printBackupStatus(w io.Writer, st admin.Status, now time.Time) {
	b := st.Backup
	line := fmt.Sprintf("backups every %s to %s, ", formatDays(b.EveryUS), b.Target)
	if b.Encrypted {
		line = "encrypted " + line
	}
	line += fmt.Sprintf("kept %s, ", formatRetention(b.RetainUS))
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
	if b.Error != "" {
		line += "; FAILING: " + b.Error
	}
	fmt.Fprintln(w, line)
	if b.Gaps > 0 && (b.RetainUS == 0 || now.Sub(b.LastGap).Microseconds() < b.RetainUS) {
		fmt.Fprintf(w, "  the backups have a gap after %s: see `baton snapshot list`\n", archive.FormatTime(b.LastGap))
	}
	for _, p := range b.Unreachable {
		fmt.Fprintf(w, "  node %s cannot use the target of the backups: %s\n", p.Node, p.Error)
	}
}
