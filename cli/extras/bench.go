package extras

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/cli/internal/extension"
	"github.com/baton-cluster/baton/lab/demo"
)

// benchOps are the values of --op.
var benchOps = []string{"put", "get", "mixed", "echo"}

const benchHelp = `Each client has its own session and one call in flight. The clients share --conns connections.
They call as fast as responses arrive, or at the rate of --target. The operations:

  put, get   a durable write, a linearizable read
  mixed      80 % get, 20 % put
  echo       a round trip that touches no state

Moves, drains and failovers are measured by "go run ./test/bench/scenario" in Baton's repository.`

func newBenchCmd(con extension.Console) *cobra.Command {
	var b demo.BenchOptions
	cmd := &cobra.Command{
		Use:     "bench",
		Short:   "Measure operations per second and their latency",
		Long:    benchHelp,
		Example: "  baton bench --self --op put --clients 64\n  baton bench --addr 127.0.0.1:7401 --op mixed --duration 30s --json",
		Args:    cobra.NoArgs,
	}
	findCluster := con.AddClientFlags(cmd)
	f := cmd.Flags()
	f.StringVar(&b.Op, "op", "put", strings.Join(benchOps, ", "))
	f.BoolVar(&b.Self, "self", false, "start three nodes on this machine for the benchmark")
	f.IntVar(&b.Clients, "clients", 64, "number of clients, each with a session and one call in flight")
	f.IntVar(&b.Conns, "conns", 8, "number of connections that the clients share")
	f.IntVar(&b.ValueBytes, "value-bytes", 64, "size of values")
	f.DurationVar(&b.Duration, "duration", 10*time.Second, "how long to measure")
	f.BoolVar(&b.Confirmed, "confirmed", false, "have reads confirmed by a quorum, not answered under the owner's lease")
	f.StringVar(
		&b.LedgerFile,
		"ledger",
		"",
		"write every operation to this file, for baton verify --ledger; the sessions are then kept for an hour",
	)
	f.IntVar(&b.Rate, "target", 0, "calls per second of all clients together; latency then counts from when a call was due (0: unlimited)")
	f.Uint64Var(&b.Seed, "seed", 0, "seed of the mix of operations (0: random)")
	cmd.RunE = con.Run(func(ctx context.Context, _ []string) error {
		b.Conns = min(b.Conns, max(b.Clients, 1))
		if err := checkBenchOptions(b); err != nil {
			return con.UsageError(err, "baton bench")
		}
		cluster, err := findCluster()
		if !b.Self {
			if err != nil {
				return err
			}
			con.NameCluster(ctx, cluster)
		}
		b.Cluster, b.Logf = demo.Target(cluster), con.Logf
		out, err := demo.Bench(ctx, b)
		if err != nil {
			return markIfLocal(con, err)
		}
		con.Print(out, func(w io.Writer) { printBench(con, w, out) })
		if out.Ops == 0 {
			return con.PrintedError(errors.New("no operation succeeded"))
		}
		return nil
	})
	return cmd
}

// checkBenchOptions reports all invalid flags at once.
func checkBenchOptions(b demo.BenchOptions) error {
	var errs []error
	need := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	need(slices.Contains(benchOps, b.Op), "--op %q: want one of %s", b.Op, strings.Join(benchOps, ", "))
	need(b.LedgerFile != "-", "--ledger cannot be standard output: name a file")
	need(!b.Confirmed || b.Op != "put", "--confirmed requires --op get, mixed or echo")
	need(b.Clients >= 1 && b.Clients <= demo.ClientsMax, "--clients must be 1 to %d", demo.ClientsMax)
	need(b.Conns >= 1 && b.Conns <= b.Clients, "--conns must be 1 to --clients")
	need(b.ValueBytes >= 0 && b.ValueBytes <= demo.ValueBytesMax, "--value-bytes must be 0 to %d", demo.ValueBytesMax)
	need(b.Duration > 0, "--duration must be positive")
	need(b.Rate >= 0 && b.Rate <= demo.RateMax, "--target must be 0 to %d", demo.RateMax)
	return errors.Join(errs...)
}

func printBench(con extension.Console, w io.Writer, b demo.BenchResult) {
	fmt.Fprintf(
		w,
		"%s: %d operations in %s, %.0f/s, %d errors, %d clients over %d connections, %d-byte values\n",
		b.Op,
		b.Ops,
		(time.Duration(b.DurationUS) * time.Microsecond).Round(time.Millisecond),
		b.OpsPerS,
		b.Errors,
		b.Clients,
		b.Conns,
		b.ValueBytes,
	)
	fmt.Fprintf(
		w,
		"latency p50 %s, p90 %s, p99 %s, max %s; %.1f s of processor time\n",
		con.FormatMicros(
			b.LatencyUS.P50,
		),
		con.FormatMicros(b.LatencyUS.P90),
		con.FormatMicros(b.LatencyUS.P99),
		con.FormatMicros(b.LatencyUS.Max),
		b.CPUS,
	)
	printMinutes(con, w, b.MinutesP99US)
	if b.Leased > 0 {
		fmt.Fprintf(w, "%d reads were answered under a lease\n", b.Leased)
	}
	if b.Batch.Entries > 0 {
		fmt.Fprintf(w, "log entries carried %.1f commands in the mean; by size", float64(b.Batch.Commands)/float64(b.Batch.Entries))
		for _, n := range b.Batch.Histogram {
			fmt.Fprintf(w, " ≤%d:%d", n.Max, n.Entries)
		}
		fmt.Fprintln(w)
	}
}

func printMinutes(con extension.Console, w io.Writer, p99 []int64) {
	if len(p99) == 0 {
		return
	}
	fmt.Fprint(w, "p99 minute by minute:")
	for _, us := range p99 {
		fmt.Fprintf(w, " %s", con.FormatMicros(us))
	}
	fmt.Fprintln(w)
}
