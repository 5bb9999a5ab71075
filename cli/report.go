package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// reportRows bounds the tables of cut-off calls and of errors.
const reportRows = 20

func newReportCmd(con *console) *cobra.Command {
	var (
		r     clusterFlags
		since time.Duration
	)
	cmd := &cobra.Command{
		Use:   "report",
		Short: "What recent deploys and crashes have cost",
		Long: "Lists restarts, moves, lost nodes, times without a quorum, calls that were cut off, the longest pauses of\n" +
			"clients, and errors. Each node keeps its records on its disk, so the report survives restarts. A node that\n" +
			"crashes loses up to 10 seconds of records, and cannot record the calls that were running.",
		Example: "  baton report --since 10m\n  baton report --since 24h --json",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().DurationVar(&since, "since", 10*time.Minute, "how far back the report reaches")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		if since < time.Second {
			return usageError{errors.New("--since must be at least 1s"), "baton report"}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			report, err := a.Report(ctx, admin.ReportRequest{SinceUS: since.Microseconds()})
			if err == nil {
				con.print(report, func(w io.Writer) { printCostReport(w, report) })
			}
			return err
		})
	})
	return withCellFlag(cmd)
}

func printCostReport(w io.Writer, r admin.Report) {
	layout := time.TimeOnly
	if r.To.Sub(r.From) > 12*time.Hour {
		layout = time.DateTime
	}
	at := func(t time.Time) string { return t.Local().Format(layout) }
	section := func(title, head string, rows [][]string) {
		fmt.Fprintf(w, "\n%s\n", title)
		if len(rows) > 0 {
			printTable(w, head, rows)
		}
	}
	fmt.Fprintf(w, "From %s to %s\n", r.From.Local().Format(time.DateTime), at(r.To))

	var rows [][]string
	for _, s := range r.Restarts {
		rows = append(rows, append([]string{at(s.StartedAt)}, describeRestart(s)...))
	}
	section(fmt.Sprintf("Starts of nodes: %d", len(rows)), "AT NODE AFTER DOWN VERSION LEFT CUT WHY", rows)
	section(fmt.Sprintf("Moves: %d, and %d aborted%s", r.Moves.Moved, r.Moves.Failed, describePauses(r.Moves.PauseUS)), "", nil)

	rows = nil
	for _, f := range r.Failovers {
		rows = append(rows, append([]string{at(f.At)}, describeFailover(f)...))
	}
	section(fmt.Sprintf("Failovers: %d", len(rows)), "AT NODE SESSIONS USED TOOK ELECTION WHY", rows)

	rows = nil
	for _, o := range r.Outages {
		took := formatDuration(o.TookUS)
		if o.Ongoing {
			took += " so far"
		}
		rows = append(rows, []string{at(o.At), took, o.Cell})
	}
	if r.Outages != nil { // a node of 0.7 reports none
		section(fmt.Sprintf("Times without a quorum: %d", len(rows)), "AT TOOK CELL", rows)
	}

	rows = nil
	for _, c := range r.CutOff[max(len(r.CutOff)-reportRows, 0):] {
		rows = append(
			rows,
			[]string{
				at(c.At),
				c.Node,
				c.Session,
				c.Identity,
				c.Method,
				c.Kind,
				formatDuration(c.RanUS),
				c.Why,
			},
		)
	}
	section(fmt.Sprintf("Calls cut off: %d", r.CutOffTotal), "AT NODE SESSION IDENTITY METHOD KIND RAN WHY", rows)
	if len(rows) < len(r.CutOff) {
		fmt.Fprintf(w, "These are the latest; --json lists %d.\n", len(r.CutOff))
	}

	rows = nil
	for _, p := range r.Pauses {
		rows = append(rows, []string{at(p.At), p.Node, p.Session, p.Identity, formatDuration(p.PauseUS)})
	}
	section(fmt.Sprintf("Pauses that clients reported: %d%s", r.Paused, describePauses(r.PauseUS)), "AT NODE SESSION IDENTITY PAUSE", rows)

	rows = nil
	var failed uint64
	for i, m := range r.Errors {
		failed += m.Errors
		if i < reportRows {
			rows = append(rows, []string{m.Method, m.Kind, formatInt(m.Calls), formatInt(m.Errors), formatCodes(m.Codes)})
		}
	}
	section(fmt.Sprintf("Errors: %d in %d runs of handlers", failed, r.Calls), "METHOD KIND CALLS ERRORS CODES", rows)

	printUnreachable(w, r.Unreachable)
	if len(r.Truncated) > 0 {
		fmt.Fprintf(
			w,
			"\nIncomplete: older records were dropped at %s. Errors are dropped long before the other records.\n",
			strings.Join(r.Truncated, ", "),
		)
	}
}

// describeRestart returns the cells of a restart's row, from the node's name on.
func describeRestart(s admin.Restart) []string {
	if s.Stop == admin.StopNone {
		return []string{s.Node, "first start", "", s.Version, "", "", ""}
	}
	down, version := formatDuration(s.StartedAt.Sub(s.StoppedAt).Microseconds()), s.Version
	if s.FromVersion != s.Version {
		version = s.FromVersion + " -> " + s.Version
	}
	if s.Stop == admin.StopCrash {
		return []string{s.Node, "crash", "up to " + down, version, "?", "?", ""}
	}
	return []string{s.Node, s.Stop + " stop", down, version, formatInt(s.SessionsLeft), formatInt(s.CutOff), s.Reason}
}

// describeFailover returns the cells of a failover's row, from the node's name on.
func describeFailover(f admin.FailoverReport) []string {
	inUse, took := "", formatDuration(f.TookUS)
	if f.InUse > 0 {
		inUse = formatInt(f.InUse)
	}
	if f.Sessions > 0 && f.TookUS == 0 {
		took = "?"
	}
	return []string{f.Node, formatInt(f.Sessions), inUse, took, formatDuration(f.ElectionUS), f.Why}
}

func describePauses(q admin.Quantiles) string {
	if q.Max == 0 {
		return ""
	}
	return fmt.Sprintf("; pause p50 %s, p99 %s, worst %s", formatDuration(q.P50), formatDuration(q.P99), formatDuration(q.Max))
}
