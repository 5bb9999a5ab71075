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

// lockOutEffects is part of the help and of the output of lock-out.
const lockOutEffects = `All clients connect again and present their credentials. Earlier open tokens, listen tokens and join tokens end.

A lock-out cannot undo this:
  - Whoever has the disk can read the data on it.
  - They can pose as a node to clients and operators that trust the former CA. Give those the new ca.crt from a node.
  - Secrets that you stored there stay valid until you change them: API tokens, Redis passwords, keys of buckets.
  - The thief's other changes stay, such as sessions that were written, restored or given a new secret, limits, revocations
    of users, drains, and the retention of backups. The audit log has the admin commands.`

// keyShownMax is how many characters of a backup key the table shows. A post-quantum key has about 2,000.
const keyShownMax = 64

func newLockOutCmd(con *console) *cobra.Command {
	var req admin.LockOutRequest
	var settings []string
	cmd := bindAdminCall(con, &cobra.Command{
		Use:   "lock-out NODE…",
		Short: "End all access of a lost or stolen machine",
		Long: "Gives the other nodes a new CA and new keys, without a restart, and revokes the tokens and credentials that\n" +
			"were made with the machine's keys. If those keys have set the target or a key of the backups, uploads pause until\n" +
			"you set the policy again. The node may run, be removed, or have a replacement of the same name.\n" +
			"Also name the operators whose credentials were on the machine. It is safe to repeat the command.\n\n" + lockOutEffects,
		Example: "  baton lock-out n3 --dry-run\n  baton lock-out n3 --keep shop",
		Args:    cobra.MinimumNArgs(1),
	}, func(ctx context.Context, a *admin.Client, args []string) (admin.LockOutResult, error) {
		req.Names, req.Set = args, admin.AccessRules{}
		for _, arg := range splitSettings(settings) {
			name, value := cutSetting(arg)
			req.Set[name] = value
		}
		var err error
		if req.Set, err = loadAccess(req.Set); err != nil {
			return admin.LockOutResult{}, usageError{fmt.Errorf("--set: %w", err), "baton lock-out"}
		}
		return a.LockOut(ctx, req)
	}, func(con *console, r admin.LockOutResult) {
		con.print(r, func(w io.Writer) { printLockOut(w, req, r) })
	})
	cmd.Flags().
		StringSliceVar(&req.Keep, "keep", nil, "names or ids of machines, operators, API tokens, settings, backup targets and backup keys that you know to be yours")
	cmd.Flags().StringArrayVar(&settings, "set", nil, "change a setting for the access of clients in the same step, as `NAME=VALUE`")
	cmd.Flags().BoolVar(&req.DryRun, "dry-run", false, "list what would be revoked and kept, and change nothing")
	return cmd
}

func printLockOut(w io.Writer, req admin.LockOutRequest, r admin.LockOutResult) {
	var rows [][]string
	for _, item := range r.Items {
		if item.Kind == admin.KindBackupKey && len(item.Name) > keyShownMax {
			item.Name = item.Name[:keyShownMax] + "…"
		}
		var made string
		if !item.At.IsZero() {
			made = item.At.Local().Format(time.DateTime)
		}
		rows = append(rows, []string{item.Action, item.Kind, item.Name, item.ID, made, item.Why})
	}
	if len(rows) > 0 {
		printTable(w, "ACTION KIND NAME ID MADE WHY", rows)
		fmt.Fprintln(w)
	}
	fmt.Fprintf(w, "%s\n\n", lockOutEffects)
	names := strings.Join(req.Names, ", ")
	switch {
	case len(rows) == 0:
		fmt.Fprintf(w, "Locked out before: %s.\n", names)
	case req.DryRun:
		fmt.Fprintln(w, "This was a dry run: nothing has changed.")
	default:
		fmt.Fprintf(w, "Locked out: %s.\n", names)
	}
	if slices.ContainsFunc(r.Items, func(item admin.LockOutItem) bool { return item.Action == admin.ActionDecide }) {
		fmt.Fprintln(w, `Give --keep each line with "decide" that is yours. Name the other machines too, and --set the other settings.`)
	}
	if req.DryRun && slices.ContainsFunc(r.Items, func(item admin.LockOutItem) bool { return item.Action == admin.ActionRevoke }) {
		fmt.Fprintln(w, "Add --keep for each line that is yours, and repeat the dry run. Keeping something also keeps what it has made.")
	}
	if r.BackupsPaused != nil {
		fmt.Fprintf(w, "NOTHING IS UPLOADED, because %v.\n", r.BackupsPaused)
	} else if req.DryRun && slices.ContainsFunc(r.Items, pausesBackups) {
		fmt.Fprintln(w, "The lock-out would pause the backups until you set the policy again.")
	}
	for _, item := range r.Replacements {
		fmt.Fprintf(
			w,
			"The newest machine named %s runs, and was taken for the replacement. If it is not: baton lock-out %s\n",
			item.Name,
			item.ID,
		)
	}
	if len(r.Pending) > 0 {
		fmt.Fprintf(
			w,
			"NOT CONFIRMED by %s. Such a node accepts the locked-out keys until it reaches another node:\nstart it or lock it out too, and repeat this command.\n",
			strings.Join(r.Pending, ", "),
		)
	}
	for _, id := range r.NotRemoved {
		fmt.Fprintf(w, "The cluster still lists the node, which has no access. Replace it, or run: baton leave --dead %s\n", id)
	}
}

func pausesBackups(item admin.LockOutItem) bool {
	return item.Action == admin.ActionRevoke && (item.Kind == admin.KindBackupTarget || item.Kind == admin.KindBackupKey)
}
