package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

// baseFailingMax is how long "snapshot base" waits while the uploads fail.
const baseFailingMax = time.Minute

// writtenBaseJSON is one line in the output of "snapshot base".
type writtenBaseJSON struct {
	Cell  string `json:"cell"`
	Index uint64 `json:"index"`
}

func newSnapshotBaseCmd(con *console) *cobra.Command {
	var cluster clusterFlags
	cmd := &cobra.Command{
		Use:   "base",
		Short: "Write a new base of the continuous backup now, and wait for it",
		Long: "Each cell uploads a full copy of its state, so that the moments from now on need no earlier file. Use it\n" +
			"when `baton snapshot verify` has found a damaged file.",
		Example: "  baton snapshot base",
		Args:    cobra.NoArgs,
	}
	cluster.addFlags(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		wanted := map[string]uint64{}
		if err := cluster.callAdmin(
			ctx,
			func(ctx context.Context, a *admin.Client) error { return requestBases(ctx, a, wanted) },
		); err != nil {
			return err
		}
		con.logf("waiting for the upload, which goes on if you press Ctrl-C")
		for len(wanted) > 0 {
			select {
			case <-time.After(shippedPoll):
			case <-ctx.Done():
				return ctx.Err()
			}
			if err := cluster.callAdmin(
				ctx,
				func(ctx context.Context, a *admin.Client) error { return reportBases(ctx, con, a, wanted) },
			); err != nil {
				return err
			}
		}
		return nil
	})
	return cmd
}

// requestBases asks each cell for a base, and adds the index that it must reach to wanted.
func requestBases(ctx context.Context, a *admin.Client, wanted map[string]uint64) error {
	status, err := a.Status(ctx)
	if err != nil {
		return err
	}
	cells := []string{firstCell}
	for _, c := range status.Cells {
		if !slices.Contains(cells, c.Name) {
			cells = append(cells, c.Name)
		}
	}
	for _, cell := range cells {
		request, err := a.InCell(cell).RequestBase(ctx)
		if err != nil {
			return err
		}
		wanted[cell] = request.Index
	}
	return nil
}

// reportBases prints the wanted bases that are written, and removes them from wanted. It fails if the uploads fail for long.
func reportBases(ctx context.Context, con *console, a *admin.Client, wanted map[string]uint64) error {
	status, err := a.Status(ctx)
	if err != nil {
		return err
	}
	for _, chain := range status.Backup.Chains {
		if index, ok := wanted[chain.Cell]; ok && chain.BaseIndex >= index {
			delete(wanted, chain.Cell)
			con.print(writtenBaseJSON{chain.Cell, chain.BaseIndex}, func(w io.Writer) {
				fmt.Fprintf(w, "cell %s: wrote a base at index %d\n", chain.Cell, chain.BaseIndex)
			})
		}
	}
	switch b := status.Backup; {
	case len(wanted) == 0:
	case !b.Continuous:
		return errors.New("the cluster no longer uploads backups: see `baton settings`")
	case b.FailingUS > baseFailingMax.Microseconds():
		return fmt.Errorf("the base is not written yet, and the cluster keeps trying: %s", b.Error)
	}
	return nil
}
