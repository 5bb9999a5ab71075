package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
)

// listedJSON is the output of "snapshot list".
type listedJSON struct {
	Intervals []listedInterval `json:"intervals"`
	// Losses holds the moments that the cluster has uploaded, and whose files are missing or cut short.
	Losses []admin.BackupLoss `json:"losses"`
	// Doubts holds the times that --at refuses.
	Doubts []listedDoubt `json:"doubts"`
	// Chains holds all chains at the target.
	Chains []listedChain `json:"chains"`
}

type listedInterval struct {
	Cluster   string    `json:"cluster_id"`
	Cell      string    `json:"cell"`
	From      time.Time `json:"from"`
	To        time.Time `json:"to"`
	FromIndex uint64    `json:"from_index"`
	ToIndex   uint64    `json:"to_index"`
	Bytes     int64     `json:"bytes"`
	// Note says why no later moment follows at once, or is empty.
	Note string `json:"note,omitempty"`
}

type listedDoubt struct {
	Cell string `json:"cell"`
	archive.Doubt
}

type listedChain struct {
	Name  string `json:"name"` // as in the status of its cluster
	Cell  string `json:"cell"`
	Bytes int64  `json:"bytes"`
}

func newSnapshotListCmd(con *console) *cobra.Command {
	var endpoint string
	cmd := &cobra.Command{
		Use:     "list DIR|s3://BUCKET/PREFIX",
		Short:   "List the intervals of time that can be restored, oldest first",
		Example: "  baton snapshot list /mnt/backups\n  baton snapshot list s3://backups/shop --json",
		Args:    cobra.ExactArgs(1),
	}
	addBackupEndpointFlag(cmd.Flags(), &endpoint)
	cmd.RunE = con.wrapRun(func(ctx context.Context, args []string) error {
		target, err := newBackupTarget(args[0], endpoint)
		if err != nil {
			return usageError{err, "baton snapshot list"}
		}
		if err := awaitPath(ctx, args[0]); err != nil {
			return err
		}
		listed, err := listTarget(ctx, target)
		if err != nil {
			return localError{err}
		}
		con.print(listed, listed.printText)
		return nil
	})
	return cmd
}

func listTarget(ctx context.Context, target backup.Target) (listedJSON, error) {
	out := listedJSON{[]listedInterval{}, []admin.BackupLoss{}, []listedDoubt{}, []listedChain{}}
	if dir, ok := target.(backup.Folder); ok {
		if _, err := os.Stat(string(dir)); err != nil {
			return out, err
		}
	}
	chains, err := archive.List(ctx, target, archive.NamePrefix)
	if err != nil {
		return out, err
	}
	for _, chain := range chains {
		out.addChain(chain)
	}
	return out, nil
}

func (l *listedJSON) addChain(chain *archive.Chain) {
	l.Chains = append(l.Chains, listedChain{Name: chain.ID.String(), Cell: chain.ID.Cell, Bytes: chain.Bytes()})
	intervals, losses := chain.Intervals(), chain.Losses()
	for _, loss := range losses {
		l.Losses = append(l.Losses, admin.BackupLoss{Cell: chain.ID.Cell, From: loss.From, To: loss.To})
	}
	for _, doubt := range chain.Doubts() {
		l.Doubts = append(l.Doubts, listedDoubt{chain.ID.Cell, doubt})
	}
	for i, v := range intervals {
		row := listedInterval{chain.ID.Cluster, chain.ID.Cell, v.Start().Time, v.End().Time, v.Start().Last, v.End().Last, v.Bytes(), ""}
		switch {
		case slices.ContainsFunc(losses, func(s archive.Span) bool { return s.FromIndex == row.ToIndex }):
			row.Note = "lost files follow"
		case i < len(intervals)-1 || len(chain.SegmentsAfter(row.ToIndex)) > 0:
			row.Note = "a gap follows"
		}
		l.Intervals = append(l.Intervals, row)
	}
}

func (l listedJSON) printText(w io.Writer) {
	var intervals [][]string
	for _, v := range l.Intervals {
		indexes := fmt.Sprintf("%d-%d", v.FromIndex, v.ToIndex)
		intervals = append(
			intervals,
			[]string{archive.FormatTime(v.From), archive.FormatTime(v.To), indexes, formatSize(uint64(v.Bytes)), v.Cell, v.Cluster, v.Note},
		)
	}
	printTable(w, "FROM TO INDEXES SIZE CELL CLUSTER NOTE", intervals)
	if len(l.Losses) > 0 {
		fmt.Fprintln(w, "\nFiles are missing or cut short, so these moments cannot be restored:")
	}
	for _, loss := range l.Losses {
		fmt.Fprintf(w, "  cell %s: between %s and %s\n", loss.Cell, archive.FormatTime(loss.From), archive.FormatTime(loss.To))
	}
	if len(l.Doubts) > 0 {
		fmt.Fprintln(w, "\nThe cell was down, or its clocks have stepped, so --at refuses these times:")
	}
	for _, d := range l.Doubts {
		fmt.Fprintf(w, "  cell %s: %v\n", d.Cell, d.Doubt)
	}
	l.printChains(w)
}

// printChains explains how to delete a chain, if a cell has several. The files do not show which of them is in use.
func (l listedJSON) printChains(w io.Writer) {
	cells := map[string]bool{}
	for _, c := range l.Chains {
		cells[c.Cell] = true
	}
	if len(cells) == len(l.Chains) {
		return
	}
	fmt.Fprintln(w, "\nThe location has these chains:")
	for _, c := range l.Chains {
		fmt.Fprintf(w, "  %s  (%s)\n", c.Name, formatSize(uint64(c.Bytes)))
	}
	fmt.Fprintf(
		w,
		"`baton status` names the chains that a cluster writes, and it prunes only those. `baton snapshot delete` deletes another.\n",
	)
}
