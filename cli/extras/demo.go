package extras

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/cli/internal/extension"
	"github.com/baton-cluster/baton/lab/demo"
	"github.com/baton-cluster/baton/lab/localcluster"
)

func newDemoCmd(con extension.Console) *cobra.Command {
	var d demo.Options
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Three real nodes, live sessions, and everything that can go wrong",
		Long: "Starts three nodes as processes on loopback and clients on every node, and drives load while it moves\n" +
			"sessions, drains a node, cuts one off (on Linux), kills nodes with SIGKILL, stops one past its failover and lets\n" +
			"it wake up, and restarts all three. One client receives a stream of tokens throughout, and prints the first of them.\n" +
			"Then the demo compares the clients' history with the nodes' records.\n\n" +
			"acked counts acknowledged calls; lost and duplicated count the acknowledged calls that took effect never, or more than\n" +
			"once; double_owned counts epochs with two owners; stale_reads counts responses older than an earlier response.\n" +
			"pivots counts planned moves, and failovers counts sessions whose node was lost; both show how long clients waited.\n" +
			"Exit 5 unless nothing was lost, nothing happened twice, no session ever had two owners, no read was stale,\n" +
			"the stream's text is whole and each token was billed once.",
		Example: "  baton demo\n  baton demo --json --seed 7\n  baton demo --sessions 200 --duration 90s --keep",
		Args:    cobra.NoArgs,
	}
	f := cmd.Flags()
	f.IntVar(&d.Sessions, "sessions", 60, "how many sessions")
	f.DurationVar(&d.Duration, "duration", 60*time.Second, "how long to drive load, at least")
	f.BoolVar(&d.Kill, "kill", true, "cut a node off, kill nodes with SIGKILL, and stop one past its failover")
	f.BoolVar(&d.RollingRestart, "rolling-restart", true, "restart all three nodes, one by one")
	f.Uint64Var(&d.Seed, "seed", 0, "seed of all choices (0: a random one)")
	f.StringVar(
		&d.HTTPAddr,
		"http",
		"",
		"serve a page here that shows the nodes and their sessions, and the first node's /livez, /readyz and /metrics,\nfor example 127.0.0.1:7402 (default: none)",
	)
	f.BoolVar(&d.Keep, "keep", false, "keep the nodes' data and logs, and the ledger")
	f.StringVar(&d.LedgerFile, "ledger", "", "write the clients' history to this file")
	f.StringVar(&d.Binary, "baton", "", "another binary to run the nodes with")
	f.StringVar(&d.LogLevel, "log-level", "warn", "of the nodes: debug, info, warn or error; see --keep")
	f.IntVar(&d.MinAcked, "min-acked", 1, "minimum number of acknowledged operations for an ok result")
	f.IntVar(&d.MinPivots, "min-pivots", 1, "minimum number of pivots for an ok result")
	for _, hidden := range []string{"baton", "min-acked", "min-pivots"} {
		_ = f.MarkHidden(hidden)
	}
	cmd.RunE = con.Run(func(ctx context.Context, _ []string) error {
		if err := checkDemoOptions(con, d); err != nil {
			return err
		}
		return runDemo(ctx, con, d)
	})
	return cmd
}

func checkDemoOptions(con extension.Console, d demo.Options) error {
	var errs []error
	if d.Sessions < localcluster.Size || d.Sessions > 10_000 {
		errs = append(errs, fmt.Errorf("--sessions must be %d to 10000", localcluster.Size))
	}
	if d.Duration < 0 || d.Duration > demo.DurationMax {
		errs = append(errs, fmt.Errorf("--duration must be at most %s: a demo ends within two minutes", demo.DurationMax))
	}
	if d.HTTPAddr != "" {
		if err := con.CheckAddr("--http", d.HTTPAddr); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) > 0 {
		return con.UsageError(errors.Join(errs...), "baton demo")
	}
	return nil
}

// runDemo runs the demo and prints its result.
func runDemo(ctx context.Context, con extension.Console, o demo.Options) error {
	o.Progress, o.ProgressBar = con.Progress()
	out, err := demo.Run(ctx, o)
	if err != nil {
		return markIfLocal(con, err)
	}
	con.Print(out, func(w io.Writer) { printDemo(con, w, out) })
	if !out.OK {
		return con.Violation(fmt.Sprintf("the demo is not ok; `baton demo --seed %d --keep` keeps the nodes' logs", out.Seed))
	}
	return nil
}

func printDemo(con extension.Console, w io.Writer, out demo.Result) {
	word := con.Colorize(w, true, "OK")
	if !out.OK {
		word = con.Colorize(w, false, "NOT OK")
	}
	fmt.Fprintf(w, "\n%s after %s\n\n", word, (time.Duration(out.DurationUS) * time.Microsecond).Round(100*time.Millisecond))
	fmt.Fprintf(w, "  acknowledged   %d operations on %d sessions (%d needed a second attempt)\n", out.Acked, out.Sessions, out.Retried)
	fmt.Fprintf(
		w,
		"  lost           %d\n  duplicated     %d\n  double owned   %d\n  stale reads    %d\n",
		out.Lost,
		out.Duplicated,
		out.DoubleOwned,
		out.StaleReads,
	)
	text := "whole and in order"
	if !out.Stream.Whole {
		text = "NOT whole"
	}
	fmt.Fprintf(w, "  stream         %d of %d tokens, %s; %d billed\n", out.Stream.Received, out.Stream.Expected, text, out.Stream.Billed)
	fmt.Fprintf(
		w,
		"  pivots         %d live moves, clients paused %s p50, %s p99, %s at most\n",
		out.Pivots,
		con.FormatMicros(out.PivotPauseUS.P50),
		con.FormatMicros(out.PivotPauseUS.P99),
		con.FormatMicros(out.PivotPauseUS.Max),
	)
	fmt.Fprintf(
		w,
		"  failovers      %d sessions, answered again after %s p50, %s p99, %s at most\n",
		out.Failovers,
		con.FormatMicros(out.FailoverUS.P50),
		con.FormatMicros(out.FailoverUS.P99),
		con.FormatMicros(out.FailoverUS.Max),
	)
	fmt.Fprintf(
		w,
		"  nodes          %d cut off, %d killed, %d stalled past failover, %d paused leaders, %d drained, %d restarted in turn\n",
		out.Partitions,
		out.Kills,
		out.Stalls,
		out.LeaderPauses,
		out.Drains,
		out.Rolled,
	)
	fmt.Fprintf(
		w,
		"  compared       %d final reads through other nodes, %d serving intervals, %d state hashes at index %d\n",
		out.FinalReads,
		out.Verify.Checked,
		len(out.Verify.Hashes),
		out.Verify.Index,
	)
	for _, v := range out.Violations {
		fmt.Fprintf(w, "  %s %s\n", con.Colorize(w, false, "!"), v)
	}
	if out.Dir != "" {
		fmt.Fprintf(w, "  kept           %s\n", out.Dir)
	}
}
