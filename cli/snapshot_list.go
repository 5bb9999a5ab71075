package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/internal/archive"
	"github.com/baton-cluster/baton/server/backup"
)

// listedJSON is the output of "snapshot list".
type listedJSON struct {
	Intervals []listedInterval `json:"intervals"`
	// Former holds the chains whose files no cluster deletes any more.
	Former []listedChain `json:"former_chains"`
	// Backups holds the full backups from the schedule of release 0.2.
	Backups []listedBackup `json:"backups"`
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

type listedChain struct {
	Prefix string `json:"prefix"` // of the names of its files
	Bytes  int64  `json:"bytes"`
}

type listedBackup struct {
	Name string `json:"name"`
	backup.Info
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
	out := listedJSON{[]listedInterval{}, []listedChain{}, []listedBackup{}}
	if dir, ok := target.(backup.Folder); ok {
		if _, err := os.Stat(string(dir)); err != nil {
			return out, err
		}
	}
	chains, err := archive.List(ctx, target, archive.NamePrefix)
	if err != nil {
		return out, err
	}
	former := archive.Former(chains)
	for _, chain := range chains {
		out.addChain(chain, slices.Contains(former, chain))
	}
	full, err := backup.List(ctx, target)
	slices.SortStableFunc(full, func(a, b backup.Info) int { return a.Time.Compare(b.Time) })
	for _, b := range full {
		out.Backups = append(out.Backups, listedBackup{b.Name(), b})
	}
	return out, err
}

func (l *listedJSON) addChain(chain *archive.Chain, isFormer bool) {
	if isFormer {
		l.Former = append(l.Former, listedChain{chain.ID.Prefix(), chain.Bytes()})
	}
	intervals := chain.Intervals()
	for i, v := range intervals {
		row := listedInterval{chain.ID.Cluster, chain.ID.Cell, v.Start().Time, v.End().Time, v.Start().Last, v.End().Last, v.Bytes(), ""}
		switch {
		case i < len(intervals)-1 || len(chain.SegmentsAfter(row.ToIndex)) > 0:
			row.Note = "a gap follows"
		case isFormer:
			row.Note = "former chain"
		}
		l.Intervals = append(l.Intervals, row)
	}
}

func (l listedJSON) printText(w io.Writer) {
	var intervals, backups [][]string
	for _, v := range l.Intervals {
		indexes := fmt.Sprintf("%d-%d", v.FromIndex, v.ToIndex)
		intervals = append(
			intervals,
			[]string{archive.FormatTime(v.From), archive.FormatTime(v.To), indexes, formatSize(uint64(v.Bytes)), v.Cell, v.Cluster, v.Note},
		)
	}
	for _, b := range l.Backups {
		backups = append(backups, []string{b.Time.Format(time.RFC3339), formatSize(uint64(b.Bytes)), b.Name})
	}
	if len(intervals) > 0 || len(backups) == 0 {
		printTable(w, "FROM TO INDEXES SIZE CELL CLUSTER NOTE", intervals)
	}
	if len(l.Former) > 0 {
		fmt.Fprintln(w, "\nThe newest cluster does not delete the files of these former chains. Delete them when you no longer need them:")
	}
	for _, c := range l.Former {
		fmt.Fprintf(w, "  %s*  (%s)\n", c.Prefix, formatSize(uint64(c.Bytes)))
	}
	if len(intervals) > 0 && len(backups) > 0 {
		fmt.Fprintln(
			w,
			"\nA cluster with a continuous backup does not delete these full backups. Delete them when you no longer need them:",
		)
	}
	if len(backups) > 0 {
		printTable(w, "TIME SIZE NAME", backups)
	}
}
