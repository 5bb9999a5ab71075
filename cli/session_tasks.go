package cli

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/baton-cluster/baton/admin"
)

// printTask prints a task of "session show", and below it a line for each of its steps.
func printTask(w io.Writer, t admin.TaskInfo) {
	fmt.Fprintf(w, "task %q, key %q, %s\n", t.Name, t.Key, formatTaskState(t))
	if t.Journal != nil && t.Journal.Items > uint64(len(t.Steps)) {
		fmt.Fprintf(w, "  %d steps and waits: `baton session items` prints all from the map %s\n", t.Journal.Items, t.Journal.Name)
	}
	for _, s := range t.Steps {
		fmt.Fprintf(w, "  %d. %s %q, %s", s.Number, s.Kind, s.Name, strings.ReplaceAll(s.Outcome, "_", " "))
		if s.Code != "" {
			fmt.Fprintf(w, " with %s: %q", quoteUnlessPrintable(s.Code), s.Message)
		}
		fmt.Fprintln(w)
	}
}

func formatTaskState(t admin.TaskInfo) string {
	switch {
	case t.NeedsRetry:
		return "held until you retry it, because " + quoteUnlessPrintable(t.HoldReason)
	case t.State == admin.TaskHeld:
		return "held because " + quoteUnlessPrintable(t.HoldReason)
	case t.WaitsFor != "":
		dueIn := max(t.DueInUS, 0)
		until := time.Now().Add(time.Duration(dueIn) * time.Microsecond).UTC()
		return fmt.Sprintf("waiting for %q until %s (in %s)", t.WaitsFor, until.Format(time.RFC3339), formatDays(dueIn))
	case t.Node != "":
		return fmt.Sprintf("%s on %s, attempts %d", t.State, t.Node, t.Attempts)
	}
	return fmt.Sprintf("%s, attempts %d", t.State, t.Attempts)
}
