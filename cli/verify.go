package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
)

// ledgerReaders is how many sessions of a ledger are read at once.
const ledgerReaders = 16

const verifyEvery = 2 * time.Second

// verdictJSON is the output of "verify": the cluster's own verdict and, with --ledger, the counts
// from checking the ledger.
type verdictJSON struct {
	admin.Verdict
	Audits     []admin.NodeAudit `json:"audits,omitempty"` // with --deep
	Lost       *int              `json:"lost,omitempty"`
	Duplicated *int              `json:"duplicated,omitempty"`
	StaleReads *int              `json:"stale_reads,omitempty"`
}

func newVerifyCmd(con *console) *cobra.Command {
	var (
		u                 clientFlags
		once, watch, deep bool
		ledger            string
	)
	cmd := &cobra.Command{
		Use:         "verify",
		Annotations: changesNothing,
		Short:       "Check a live cluster: one owner everywhere, one state on all replicas",
		Long: "Compares the nodes' state hashes at one log index and their records of the sessions that they served.\n" +
			"With --deep each node also reads its whole database, and compares it with its checksums and its hash.\n" +
			"With a ledger that bench wrote, it also reads every session of it again and compares.\nExit 5 on a violation.",
		Example: "  baton verify --json\n  baton verify --deep\n  baton verify --watch\n  baton verify --ledger bench.ledger",
		Args:    cobra.NoArgs,
	}
	u.addFlags(cmd)
	f := cmd.Flags()
	f.BoolVar(&once, "once", false, "check once (the default)")
	f.BoolVar(&watch, "watch", false, "check again and again until Ctrl-C or a violation")
	f.BoolVar(&deep, "deep", false, "also read all files and rows of each node; takes about a minute for each million sessions")
	f.StringVar(&ledger, "ledger", "", "file that bench --ledger or demo --ledger wrote")
	cmd.MarkFlagsMutuallyExclusive("once", "watch")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		var h *checker.History
		if ledger != "" {
			var err error
			if h, err = checker.OpenLedger(ledger); err != nil {
				return usageError{err, "baton verify"}
			}
		}
		check := func() error { return runVerify(ctx, con, &u, h, deep) }
		if !watch {
			return check()
		}
		return con.runPeriodically(ctx, verifyEvery, check)
	})
	return withCellFlag(cmd)
}

// runVerify checks once and prints the verdict.
func runVerify(ctx context.Context, con *console, u *clientFlags, h *checker.History, deep bool) (err error) {
	var audits []admin.NodeAudit
	if deep {
		if audits, err = runAudit(ctx, con, u); err != nil {
			return err
		}
	}
	var v admin.Verdict
	if err := u.callAdmin(ctx, func(ctx context.Context, a *admin.Client) (err error) {
		if v, err = a.Verify(ctx); err == nil && h != nil {
			h.Cells, err = fetchCellsOfNodes(ctx, a)
		}
		return err
	}); err != nil {
		return err
	}
	out := verdictJSON{Verdict: v}
	out.addAudits(audits)
	var unread error
	if h != nil {
		var found checker.Findings
		var err error
		if found, unread, err = u.checkLedger(ctx, *h); err != nil {
			return err
		}
		out.Lost, out.Duplicated, out.StaleReads = &found.Lost, &found.Duplicated, &found.StaleReads
		out.DoubleOwned += found.DoubleOwned
		out.Violations = append(out.Violations, found.Violations...)
		out.OK = out.OK && found.IsClean()
	}
	if out.OK && unread != nil {
		return unread
	}
	out.Hashes, out.Violations, out.Unreachable = nonNil(out.Hashes), nonNil(out.Violations), nonNil(out.Unreachable)
	con.print(out, func(w io.Writer) { printVerdict(con, w, out) })
	if !out.OK {
		return violation{fmt.Sprintf("verify found %d violations", max(1, len(out.Violations)))}
	}
	return checkCellsReached(out.UnreachableCells)
}

// auditReportEvery is the time between two lines of progress.
const auditReportEvery = 10 * time.Second

// runAudit waits for the audits of all nodes, however long they take.
func runAudit(ctx context.Context, con *console, u *clientFlags) (audits []admin.NodeAudit, err error) {
	reported := time.Now()
	err = u.callAdmin(ctx, func(_ context.Context, a *admin.Client) (err error) {
		audits, err = a.Audit(ctx, func(nodes []admin.NodeAudit) {
			if time.Since(reported) >= auditReportEvery {
				reported = time.Now()
				fmt.Fprintln(con.Stderr, "read so far:"+formatAudits(nodes))
			}
		})
		return err
	})
	return audits, err
}

func formatAudits(nodes []admin.NodeAudit) (text string) {
	for _, n := range nodes {
		if !n.Unreachable {
			text += fmt.Sprintf(" %s=%s", n.Node, formatSize(n.Bytes))
		}
	}
	return text
}

func (v *verdictJSON) addAudits(audits []admin.NodeAudit) {
	v.Audits = audits
	for _, a := range audits {
		if a.Problem != "" {
			v.OK, v.Violations = false, append(
				v.Violations,
				fmt.Sprintf("the database of %s is damaged: %s; baton status shows whether it has been repaired", a.Node, a.Problem),
			)
		}
		if a.Unreachable && !slices.Contains(v.Unreachable, a.Node) {
			v.Unreachable = append(v.Unreachable, a.Node)
		}
	}
}

// fetchCellsOfNodes returns the cell of each node, by name. It returns nil if the cluster has never had a second cell.
func fetchCellsOfNodes(ctx context.Context, a *admin.Client) (map[string]string, error) {
	st, err := a.InCell("").Status(ctx)
	if st.Cell == "" {
		return nil, err
	}
	cells := map[string]string{}
	for _, n := range st.Nodes {
		cells[n.Name] = n.Cell
	}
	return cells, nil
}

func printVerdict(con *console, w io.Writer, v verdictJSON) {
	word := con.colorize(w, ansiGreen, "ok")
	if !v.OK {
		word = con.colorize(w, ansiRed, "VIOLATED")
	} else if len(v.UnreachableCells) > 0 {
		word = "incomplete"
	}
	fmt.Fprintf(w, "%s: %d serving intervals compared, double owned %d, overlaps %d", word, v.Checked, v.DoubleOwned, v.Overlaps)
	if v.Index == 0 {
		fmt.Fprintf(w, "; %d slots checked", v.Slots)
	}
	for i, h := range v.Hashes {
		if i == 0 || h.Cell != v.Hashes[i-1].Cell {
			of := ""
			if h.Cell != "" {
				of = " of cell " + h.Cell
			}
			fmt.Fprintf(w, "; hashes%s at index %d:", of, h.Index)
		}
		fmt.Fprintf(w, " %s=%s", h.Node, h.Hash)
	}
	if v.Audits != nil {
		fmt.Fprint(w, "; read from disk:", formatAudits(v.Audits))
	}
	if v.Lost != nil {
		fmt.Fprintf(w, "; ledger: lost %d, duplicated %d, stale reads %d", *v.Lost, *v.Duplicated, *v.StaleReads)
	}
	fmt.Fprintln(w)
	for _, n := range v.Unreachable {
		fmt.Fprintf(w, "  not checked, unreachable: %s\n", n)
	}
	for _, c := range v.UnreachableCells {
		fmt.Fprintf(w, "  not checked, unreachable: cell %s\n", c)
	}
	for _, x := range v.Violations {
		fmt.Fprintf(w, "  %s\n", x)
	}
}

// checkLedger reads the ledger's sessions again and checks the recorded history against their
// state. It ignores pushes, because pushes that arrived after the ledger was written are missing
// from it. unread is set if a session could not be checked because the cluster was unreachable.
func (u *clientFlags) checkLedger(ctx context.Context, h checker.History) (found checker.Findings, unread, err error) {
	c, err := u.dial(ctx)
	if err != nil {
		return found, nil, err
	}
	defer c.Close()
	var ops []checker.Op
	for _, o := range h.Ops {
		if o.Kind != checker.KindPush {
			ops = append(ops, o)
		}
	}
	h.Ops, h.Deliveries, h.Interrupted = ops, nil, true
	finals := make([]checker.Final, len(h.Keys))
	var g errgroup.Group
	g.SetLimit(ledgerReaders)
	for i, k := range h.Keys {
		g.Go(func() error {
			finals[i] = checker.ReadFinal(ctx, c, k, "any", u.timeout)
			return nil
		})
	}
	_ = g.Wait()
	if err := ctx.Err(); err != nil {
		return found, nil, err
	}
	for _, f := range finals {
		if f.Cause != nil && exitCode(f.Cause) == exitNoCluster {
			unread = fmt.Errorf("session %s could not be read again: %w", f.Session, f.Cause)
			continue
		}
		h.Finals = append(h.Finals, f)
	}
	return checker.CheckHistory(&h), unread, nil
}
