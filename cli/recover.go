package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/env/fileowner"
	"github.com/baton-cluster/baton/server/recovery"
)

func newRecoverCmd(con *console) *cobra.Command {
	var c recovery.NewCluster
	var yes bool
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Make a new quorum out of one survivor, when the old quorum is permanently lost",
		Long: "Offline: works on the data directory of a node that is stopped, and makes of it a new cluster of one,\n" +
			"with an identity and keys of its own. Without --yes it only prints the directory's contents.\n\n" +
			"Writes that the lost servers acknowledged without this node are lost. Choose the survivor whose\n" +
			"log ends in the highest term, and of several the one with the highest index. Never recover while a\n" +
			"majority might come back: the two would be two clusters, and each would serve the same sessions. Wipe\n" +
			"the data directories of all other nodes before they are started again: they then join as new ones.\n" +
			"Epochs and fencing tokens are above all former ones; sessions are detached, migrations and jobs are over,\n" +
			"and nothing has an owner for six seconds after the start.",
		Example: "  baton recover --data ./n1 --pki ./pki\n  baton recover --data ./n1 --pki ./pki --yes",
		Args:    cobra.NoArgs,
	}
	addNewClusterFlags(cmd, &c)
	cmd.Flags().BoolVar(&yes, "yes", false, "the majority is permanently lost: do it")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		var out recovery.Recovery
		err := untilInterrupted(ctx, func() (err error) { // a recovery may end at any point
			out, err = recovery.Recover(c, !yes)
			return err
		})
		if errors.Is(err, errInterrupted) {
			fileowner.InheritAll(c.Data)
			return localError{
				errors.New("interrupted: run the command again; a node does not start on a directory whose recovery is half done"),
			}
		}
		if err != nil {
			return toOfflineError(err)
		}
		if yes || con.global.json {
			con.print(out, func(w io.Writer) {
				if out.After.Cell == "" {
					fmt.Fprintf(w, "node %s is a cluster of one; start it, then wipe and start the others\n", out.Node)
				} else {
					fmt.Fprintf(
						w,
						"node %s is the only node of its cell; start it with nodes of the other cells in --join, then wipe and start the cell's other nodes\n",
						out.Node,
					)
				}
				printSnapshotText(w, out.After)
				printClockNote(w, out.Before.Date, "correct it before you start the node")
			})
		} else {
			fmt.Fprintf(con.Stdout, "node %s holds:\n", out.Node)
			printSnapshotText(con.Stdout, out.Before)
			fmt.Fprintf(
				con.Stdout,
				"its log ends in term %d at index %d\nits cluster's other servers: %s\n",
				out.Log.Term,
				out.Log.Index,
				strings.Join(out.Lost, ", "),
			)
			if out.Damage != "" {
				fmt.Fprintf(con.Stdout, "entries behind that index may be lost, because %s\n", out.Damage)
			}
			printClockNote(con.Stdout, out.Before.Date, "correct it before you add --yes")
		}
		if !yes {
			return markPrintedIf(con.global.json, localError{
				errors.New(
					"nothing was changed: if a majority of these servers is permanently lost, and the log of none of the others ends in a higher term, or in this one at a higher index, run it again with --yes",
				),
			})
		}
		return nil
	})
	return cmd
}

// toOfflineError classifies the error of a command that works without a cluster. There,
// "unavailable" refers to the data directory, so it is a local failure and not an unreachable
// cluster.
func toOfflineError(err error) error {
	if baton.CodeOf(err).String() == "unavailable" {
		return localError{err}
	}
	return err
}
