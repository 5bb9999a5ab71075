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

// eraseRemains lists what no erasure removes. docs/security/threats.md#erase-a-users-data explains each.
var eraseRemains = []string{
	"backups, until they are pruned",
	"the data directories of nodes that have left the cluster, until you wipe them",
	"the replies and pushes of open sessions, until a client has received them or for up to 10 minutes",
	"the messages of streams whose clients are away or have not received them",
	"the ids of sessions that ended in the last 10 minutes, until the next erasure",
	"the names of sessions and users in revocations, in audit records and in the nodes' log output",
}

type erasureJSON struct {
	Complete bool                    `json:"complete"`
	Nodes    []admin.ErasureProgress `json:"nodes"`
	Remains  []string                `json:"remains"`
	// FormerBackups keep the data, so the erasure is not complete while there are any.
	FormerBackups []admin.FormerBackup `json:"former_backups,omitempty"`
}

// incompleteErasure is the error of an erasure that is not done on these nodes.
type incompleteErasure []admin.ErasureProgress

func (e incompleteErasure) Error() string {
	var names []string
	advice := "wait until `baton cells` shows no handoff, and run `baton erase` again"
	for _, n := range e {
		names = append(names, n.Node)
		if n.State != admin.ErasureInHandoff {
			advice = "bring back the nodes that are down, and run `baton erase` again to confirm their erasure"
		}
	}
	return "deleted data remains on " + strings.Join(names, ", ") + ": " + advice
}

func newEraseCmd(con *console) *cobra.Command {
	var r clusterFlags
	cmd := &cobra.Command{
		Use:   "erase",
		Short: "Remove deleted data from the files of all nodes now",
		Long: "Removes what was deleted, overwritten or has expired from the log and the database of each node of each cell,\n" +
			"and waits for them. It deletes no session: close the session first. The nodes serve meanwhile.\n" +
			"Without this command the nodes do the same within the limit erase-within, by default 24 hours.\n" +
			"A node that is down erases its files when it returns. Exit 3 if a node is down, or if sessions move between cells.",
		Example: "  baton session close cart:ada && baton erase",
		Args:    cobra.NoArgs,
	}
	r.addFlags(cmd)
	cmd.RunE = con.wrapRun(func(ctx context.Context, _ []string) error {
		// The timeout of the flags is for one request, and an erasure takes as long as the databases are large.
		return r.callAdmin(ctx, func(_ context.Context, a *admin.Client) error { return runErase(ctx, con, a) })
	})
	return cmd
}

func runErase(ctx context.Context, con *console, a *admin.Client) error {
	var reported time.Time
	nodes, err := a.Erase(ctx, func(nodes []admin.ErasureProgress) {
		if time.Since(reported) < progressEvery {
			return
		}
		reported = time.Now()
		var parts []string
		for _, n := range nodes {
			parts = append(parts, n.Node+" "+describeErasure(n))
		}
		con.logf("%s", strings.Join(parts, ", "))
	})
	if ctx.Err() != nil {
		return localError{errors.New("the command was interrupted, and the nodes go on erasing")}
	}
	if err != nil {
		return err
	}
	out := erasureJSON{Nodes: nodes}
	var missing incompleteErasure
	for _, n := range nodes {
		if n.State != admin.ErasureDone {
			missing = append(missing, n)
		}
		for _, dir := range n.SetAside {
			out.Remains = append(out.Remains, fmt.Sprintf("the files that %s has set aside, until you delete %s", n.Node, dir))
		}
	}
	var obstacles []string
	if out.FormerBackups, err = a.FormerBackups(ctx); err != nil {
		obstacles = append(obstacles, "the target of the backups may have former backups, and cannot be read: "+err.Error())
	}
	for _, former := range out.FormerBackups {
		obstacles = append(obstacles, former.Advice())
	}
	out.Complete = len(missing) == 0 && len(obstacles) == 0
	out.Remains = append(out.Remains, eraseRemains...)
	con.print(out, func(w io.Writer) {
		for _, n := range nodes {
			fmt.Fprintf(w, "%s: %s\n", n.Node, describeErasure(n))
		}
		fmt.Fprintf(w, "\nWhat remains:\n  %s\n", strings.Join(out.Remains, "\n  "))
		if len(obstacles) > 0 {
			fmt.Fprintf(w, "\nThe erasure is NOT complete:\n  %s\n", strings.Join(obstacles, "\n  "))
		}
	})
	if len(missing) > 0 {
		return markPrintedIf(con.global.json, missing)
	}
	return nil
}

func describeErasure(n admin.ErasureProgress) string {
	text := strings.ReplaceAll(n.State, "_", " ")
	if n.State == admin.ErasureCompacting {
		text += fmt.Sprintf(" %.0f%%", 100*n.Done)
	}
	if n.Problem != "" {
		text += " (" + n.Problem + ")"
	}
	return text
}
