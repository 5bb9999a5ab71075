package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/archive"
	"github.com/baton-cluster/baton/internal/operator/restore"
)

// undo is the way back from the overwrites of one command: the cluster's continuous backup has each replaced session. That
// is checked before the first overwrite, and after the last.
type undo struct {
	source sourceFlags // of the cluster's own backup
	from   string      // its location
	extra  []string    // further arguments of the command
	before admin.Status
	// last holds the highest index to go back to, by cell.
	last map[string]uint64
}

// prepareUndo returns nil if the command promises no way back. It fails if the backup does not work at present.
func (c *sessionRestore) prepareUndo(ctx context.Context, a *admin.Client) (*undo, error) {
	if !c.options.Overwrite || c.noUndo || c.policy.Target == "" {
		return nil, nil
	}
	request, cancel := context.WithTimeout(ctx, c.cluster.timeout)
	defer cancel()
	status, err := a.Status(request)
	if err != nil {
		return nil, err
	}
	u := &undo{from: c.policy.Target, before: status, last: map[string]uint64{}}
	u.source = sourceFlags{endpoint: cmp.Or(c.policy.Endpoint, c.source.endpoint), keyFile: c.source.keyFile, fromCluster: status.ClusterID}
	if strings.HasPrefix(u.from, "/") && !isDir(u.from) && isDir(c.from) { // this machine has the directory under another path
		u.from = c.from
	}
	if err := u.checkBackup(request); err != nil {
		return nil, &baton.Error{Code: baton.CodeBadRequest, Message: fmt.Sprintf(
			"an overwrite could not be undone, because %v. Restore with --as, or add --no-undo to give up the present session", err)}
	}
	if len(c.policy.EncryptTo) > 0 {
		u.extra = append(u.extra, "--backup-key-file", cmp.Or(c.source.keyFile, "KEY_FILE"))
	}
	for _, name := range []string{"addr", "pki"} {
		if f := c.cluster.all.Lookup(name); f.Changed {
			u.extra = append(u.extra, "--"+name, strings.Trim(f.Value.String(), "[]"))
		}
	}
	return u, nil
}

// checkBackup checks that the cluster ships its log, and that the target has what was shipped. If this machine cannot list
// the target, only the cluster's status counts.
func (u *undo) checkBackup(ctx context.Context) error {
	if err := checkShipping(u.before); err != nil {
		return err
	}
	if strings.HasPrefix(u.from, "/") && !isDir(u.from) {
		return nil
	}
	a, err := u.source.openArchive(ctx, u.from)
	if err != nil || a == nil {
		return nil
	}
	cluster, err := archive.Choose(a.clusters, archive.Choice{Required: u.before.ClusterID}, u.source.at.Time)
	if err != nil {
		return errors.New("the target has no base of this cluster")
	}
	return checkEnds(cluster, u.before)
}

// command returns the command that brings a replaced session back, or "". It names the target and the cluster, because an
// index means another state in another log. u may be nil.
func (u *undo) command(out restore.Outcome) string {
	if u == nil || out.UndoIndex == 0 {
		return ""
	}
	u.last[out.UndoCell] = max(u.last[out.UndoCell], out.UndoIndex)
	args := []string{"session", "restore", out.ID, "--overwrite", "--run-alarms-and-tasks", "--at", fmt.Sprint(out.UndoIndex), "--from", u.from, "--from-cluster", u.before.ClusterID}
	if out.UndoCell != "" {
		args = append(args, "--from-cell", out.UndoCell)
	}
	if u.source.endpoint != "" {
		args = append(args, "--backup-endpoint", u.source.endpoint)
	}
	return commandLine(append(args, u.extra...)...)
}

// await waits until the backup has the sessions for which a command was printed, and warns if it does not get them. u may be nil.
func (u *undo) await(ctx context.Context, con *console, a *admin.Client) {
	if u == nil {
		return
	}
	for cell, index := range u.last {
		wanted := selection{cell: cell}
		err := awaitShipped(ctx, con, a, momentFlag{Index: index}, &wanted)
		if now, before := wanted.live.Backup, u.before.Backup; err != nil || !wanted.isShipped || now.Gaps > before.Gaps || now.Target != before.Target {
			fmt.Fprintln(con.Stderr, "warning: the backup does not have the replaced state, so the command to undo may fail: see `baton status`")
			return
		}
	}
}
