package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton/admin"
)

func newKeysCmd(con *console) *cobra.Command {
	cmd := bindAdminCall(con, &cobra.Command{
		Use:     "keys",
		Short:   "The cluster's key ring: session tickets, address tokens, seals",
		Long:    "Lists the generations of keys, and which each node uses. It never prints a key.",
		Example: "  baton keys\n  baton keys rotate",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, a *admin.Client, _ []string) (admin.KeyRing, error) { return a.Keys(ctx) }, printKeys)
	cmd.AddCommand(newKeysRotateCmd(con))
	return cmd
}

// keyKinds are the valid values of --kind.
var keyKinds = []string{"all", "ticket", "address", "seal"}

func newKeysRotateCmd(con *console) *cobra.Command {
	var (
		r     clusterFlags
		kinds []string
	)
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Begin a new generation of keys",
		Long: "The leader makes a new root key. Nodes use it as soon as they receive it, and for a week still decrypt\n" +
			"data that former generations sealed: clients keep resuming with their tickets, moves\n" +
			"under way come to their end. Address tokens follow as each node restarts.",
		Example: "  baton keys rotate\n  baton keys rotate --kind ticket,seal --json",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.Flags().StringSliceVar(&kinds, "kind", []string{"all"}, strings.Join(keyKinds, ", ")+"; several with commas")
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		for _, k := range kinds {
			if !slices.Contains(keyKinds, k) {
				return usageError{fmt.Errorf("--kind %q: want one of %s", k, strings.Join(keyKinds, ", ")), "baton keys rotate"}
			}
		}
		return r.callAdmin(ctx, func(ctx context.Context, a *admin.Client) error {
			ring, err := a.RotateKeys(ctx, admin.KeyRotation{Kinds: kinds})
			if err == nil {
				printKeys(con, ring)
			}
			return err
		})
	})
	return cmd
}

func printKeys(con *console, ring admin.KeyRing) {
	con.print(ring, func(w io.Writer) { printKeyTables(w, ring) })
}

func printKeyTables(w io.Writer, ring admin.KeyRing) {
	rows := make([][]string, 0, len(ring.Generations))
	for _, g := range ring.Generations {
		at, age, drops := "", "", ""
		if !g.At.IsZero() {
			at, age = g.At.Local().Format(time.DateTime), formatDays(g.AgeUS)
		}
		if g.DropsInUS >= 0 {
			drops = formatDays(g.DropsInUS)
		}
		rows = append(rows, []string{formatInt(g.Generation), strings.Join(g.Kinds, ","), strings.Join(g.InUse, ","), at, age, drops, g.By})
	}
	printTable(w, "GENERATION KINDS IN-USE MADE AGE OPENS-FOR BY", rows)
	fmt.Fprintln(w)
	rows = nil
	for _, n := range ring.Nodes {
		generation := formatInt(n.Generation)
		if !n.Reachable {
			generation = "unreachable"
		}
		rows = append(rows, []string{n.Node, generation})
	}
	printTable(w, "NODE USES", rows)
}
