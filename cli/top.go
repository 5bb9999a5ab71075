package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// topEvery is the period of "top --watch".
const topEvery = 2 * time.Second

func newTopCmd(con *console) *cobra.Command {
	var (
		r      clusterFlags
		req    admin.TopRequest
		window time.Duration
		watch  bool
		users  bool
	)
	cmd := &cobra.Command{
		Use:   "top",
		Short: "The hottest sessions, the slowest methods, or the heaviest users",
		Long: "Shows the work of handlers on all nodes, also from before a node's restart. Times are those of the\n" +
			"handler alone, without the wait for the session and for the commit. The figures of sessions are lower bounds.\n" +
			"The requests of web sites have the kind login, and their times include the commit.",
		Example: "  baton top\n  baton top --by time --window 30s --watch\n  baton top --users",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	f := cmd.Flags()
	f.DurationVar(&window, "window", 5*time.Minute, "how far back the figures reach, in steps of 10s; at most 1h")
	f.StringVar(&req.By, "by", admin.ByCalls, "order of the sessions: calls, time (in handlers) or bytes (of inputs and replies)")
	f.IntVar(&req.Limit, "limit", 10, "at most this many rows in a table, up to 100; --json has all methods")
	f.BoolVar(&watch, "watch", false, "print it again every 2 seconds, until Ctrl-C")
	f.BoolVar(&users, "users", false, "print the users who store the most bytes instead")
	cmd.MarkFlagsMutuallyExclusive("users", "watch")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		switch {
		case window < time.Second || window > admin.TopWindowMax:
			return usageError{errors.New("--window must be 1s to 1h"), "baton top"}
		case req.Limit < 1 || req.Limit > 100:
			return usageError{errors.New("--limit must be 1 to 100"), "baton top"}
		case !slices.Contains([]string{admin.ByCalls, admin.ByTime, admin.ByBytes}, req.By):
			return usageError{errors.New("--by must be calls, time or bytes"), "baton top"}
		}
		req.WindowUS = window.Microseconds()
		show := func() error {
			return r.callAdmin(ctx, func(request context.Context, a *admin.Client) error {
				if users {
					return printHeaviestUsers(ctx, con, a, r.timeout, req.Limit)
				}
				top, err := a.Top(request, req)
				if err != nil {
					return err
				}
				con.print(top, func(w io.Writer) {
					if watch && isTerminal(w) {
						fmt.Fprint(w, "\x1b[H\x1b[2J") // clear the screen
					}
					printTop(w, top, req)
				})
				return nil
			})
		}
		if !watch {
			return show()
		}
		return con.runPeriodically(ctx, topEvery, show)
	})
	return withCellFlag(cmd)
}

func printTop(w io.Writer, top admin.Top, req admin.TopRequest) {
	rate := func(n uint64) string { return fmt.Sprintf("%.1f", float64(n)*1e6/float64(max(top.WindowUS, 1))) }
	fmt.Fprintf(w, "Hottest sessions of the last %s, by %s\n", formatDays(top.WindowUS), req.By)
	var rows [][]string
	for _, s := range top.Sessions {
		rows = append(
			rows,
			[]string{s.Session, s.Node, formatInt(s.Calls), rate(s.Calls), formatDuration(s.HandlerUS), formatSize(s.Bytes)},
		)
	}
	printTable(w, "SESSION NODE CALLS CALLS/S TIME BYTES", rows)

	fmt.Fprintln(w, "\nSlowest methods, by P99")
	rows = nil
	for _, m := range top.Methods[:min(len(top.Methods), req.Limit)] {
		rows = append(rows, []string{
			m.Method, m.Kind, formatInt(m.Calls), rate(m.Calls), formatInt(m.Errors),
			formatDuration(m.LatencyUS.P50), formatDuration(m.LatencyUS.P99), formatDuration(m.LatencyUS.Max), formatDuration(m.TotalUS),
		})
	}
	printTable(w, "METHOD KIND CALLS CALLS/S ERRORS P50 P99 MAX TOTAL", rows)
	if more := len(top.Methods) - len(rows); more > 0 {
		fmt.Fprintf(w, "and %d faster methods: raise --limit to see them\n", more)
	}
	fmt.Fprintf(w, "\nRefused clients and calls: %s\n", cmp.Or(formatCodes(top.Refusals), "none"))
	printUnreachable(w, top.Unreachable)
}

func printUnreachable(w io.Writer, nodes []string) {
	if len(nodes) > 0 {
		fmt.Fprintf(w, "\nIncomplete: no response from %s.\n", strings.Join(nodes, ", "))
	}
}

// formatDuration formats microseconds as a duration with three significant digits.
func formatDuration(us int64) string {
	unit := int64(1)
	for us/unit >= 1000 {
		unit *= 10
	}
	return (time.Duration(us) * time.Microsecond).Round(time.Duration(unit) * time.Microsecond).String()
}

// formatCodes formats counts by error code, such as "cancelled 2, handler_panic 1".
func formatCodes(codes map[string]uint64) string {
	var parts []string
	for _, code := range slices.Sorted(maps.Keys(codes)) {
		parts = append(parts, code+" "+formatInt(codes[code]))
	}
	return strings.Join(parts, ", ")
}
