package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/fsm"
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

// prepareUndo returns nil if the command promises no way back. It fails unless the backup can restore the present state of
// the sessions that may be replaced.
func (c *sessionRestore) prepareUndo(ctx context.Context, a *admin.Client, replaced selection) (*undo, error) {
	if !c.options.Overwrite || c.noUndo || c.policy.Target == "" {
		return nil, nil
	}
	if err := awaitShipped(ctx, c.con, a, momentFlag{}, &replaced); err != nil {
		return nil, err
	}
	u := &undo{from: c.policy.Target, before: replaced.live, last: map[string]uint64{}}
	u.source = sourceFlags{
		endpoint:    cmp.Or(c.policy.Endpoint, c.source.endpoint),
		region:      c.policy.Region,
		keyFile:     c.source.keyFile,
		fromCluster: u.before.ClusterID,
	}
	if strings.HasPrefix(u.from, "/") && !isDir(u.from) && isDir(c.from) { // this machine has the directory under another path
		u.from = c.from
	}
	if err := u.rehearse(ctx, c.con, replaced); err != nil {
		return nil, explainInterrupt(ctx, &baton.Error{Code: baton.CodeBadRequest, Message: fmt.Sprintf(
			"an overwrite could not be undone: %v. Restore with --as, or add --no-undo to give up the present session", err)})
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

// rehearse replays the backup to its end, as the command to undo would.
func (u *undo) rehearse(ctx context.Context, con *console, replaced selection) error {
	if err := checkShipping(u.before); err != nil {
		return err
	}
	if replaced.isBehind {
		return errors.New("the cluster has not shipped its newest writes")
	}
	a, err := u.source.openArchive(ctx, u.from)
	if err != nil {
		return err
	}
	cluster, err := archive.Choose(a.clusters, archive.Choice{Required: u.before.ClusterID}, time.Time{})
	if err == nil {
		err = checkEnds(cluster, u.before)
	}
	if err != nil {
		return err
	}
	con.logf("checking that the backup has the present state")
	var newest archive.Plan
	for _, chain := range u.before.Backup.Chains {
		own, err := cluster.PlanCell(chain.Cell, archive.Moment{})
		if err != nil {
			return err
		}
		newest.Cuts = append(newest.Cuts, own.Cuts...)
	}
	return a.replayEach(ctx, con, newest, func(_ *archive.Reader, _ archive.Cut, state *fsm.FSM) (bool, error) {
		return replaced.mayMatchBeyond(state), nil
	})
}

// command returns the command that brings a replaced session back, or "". It names the target and the cluster, because an
// index means another state in another log. u may be nil.
func (u *undo) command(out restore.Outcome) string {
	if u == nil || out.UndoIndex == 0 {
		return ""
	}
	u.last[out.UndoCell] = max(u.last[out.UndoCell], out.UndoIndex)
	args := []string{
		"session",
		"restore",
		out.ID,
		"--overwrite",
		"--run-alarms-and-tasks",
		"--at",
		fmt.Sprint(out.UndoIndex),
		"--from",
		u.from,
		"--from-cluster",
		u.before.ClusterID,
	}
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
		if now, before := wanted.live.Backup, u.before.Backup; err != nil || !wanted.isShipped || now.Gaps > before.Gaps ||
			now.Target != before.Target {
			fmt.Fprintln(
				con.Stderr,
				"warning: the backup does not have the replaced state, so the command to undo may fail: see `baton status`",
			)
			return
		}
	}
}
