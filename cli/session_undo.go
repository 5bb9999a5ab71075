package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/fsm"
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
	// printed is the one command that brings back all replaced sessions. It is empty for a dry run.
	printed string
}

// markTagBytes is the size of the random tag of a restoreMark.
const markTagBytes = 8

// restoreMark names a restore in the cluster's logs, in the form TAG,CELL=INDEX,…. It is known before the
// first overwrite, so it stays valid however the restore ends. It is the value of --undo.
type restoreMark struct {
	tag   []byte            // see restore.Options.Tag
	since map[string]uint64 // by cell, an index before the restore
}

func newRestoreMark(before admin.Status) restoreMark {
	m := restoreMark{tag: make([]byte, markTagBytes), since: map[string]uint64{}}
	rand.Read(m.tag)
	for _, chain := range before.Backup.Chains {
		m.since[chain.Cell] = chain.Index
	}
	return m
}

func (m *restoreMark) isSet() bool  { return m.tag != nil }
func (m *restoreMark) Type() string { return "mark" }

func (m *restoreMark) String() string {
	parts := []string{hex.EncodeToString(m.tag)}
	for _, cell := range slices.Sorted(maps.Keys(m.since)) {
		parts = append(parts, fmt.Sprintf("%s=%d", cell, m.since[cell]))
	}
	return strings.Join(parts, ",")
}

func (m *restoreMark) Set(text string) error {
	errInvalid := errors.New("want the value that the restore has printed, such as 3fa9c1d2e4b5a697,first=961377")
	parts := strings.Split(text, ",")
	tag, err := hex.DecodeString(parts[0])
	if err != nil || len(tag) != markTagBytes || len(parts) == 1 {
		return errInvalid
	}
	*m = restoreMark{tag: tag, since: map[string]uint64{}}
	for _, part := range parts[1:] {
		cell, index, _ := strings.Cut(part, "=")
		if m.since[cell], err = strconv.ParseUint(index, 10, 64); err != nil {
			return errInvalid
		}
	}
	return nil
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
	if !c.options.DryRun {
		mark := newRestoreMark(u.before)
		c.options.Tag = mark.tag
		u.printed = u.commandLine("--undo", mark.String())
		c.con.logf("however this restore ends, this command undoes it: %s", u.printed)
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
	cluster, err := archive.Choose(a.clusters, choiceOf(u.before))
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

// command returns the command that brings a replaced session back, or "". u may be nil.
func (u *undo) command(out restore.Outcome) string {
	if u == nil || out.UndoIndex == 0 {
		return ""
	}
	u.last[out.UndoCell] = max(u.last[out.UndoCell], out.UndoIndex)
	return u.printed
}

// commandLine returns a restore with the given arguments. It names the target and the cluster, because an index means
// another state in another log.
func (u *undo) commandLine(args ...string) string {
	args = slices.Concat([]string{"session", "restore"}, args, []string{"--from", u.from, "--from-cluster", u.before.ClusterID})
	if u.source.endpoint != "" {
		args = append(args, "--backup-endpoint", u.source.endpoint)
	}
	return commandLine(append(args, u.extra...)...)
}

// finish follows a restore that has ended with the given error. It prints the command to undo, unless the restore
// has certainly replaced nothing. Then it waits until the backup has the replaced sessions, and warns if the backup
// does not get them. u may be nil.
func (u *undo) finish(ctx context.Context, con *console, a *admin.Client, failure error) {
	if u == nil {
		return
	}
	if u.printed != "" && !con.global.json && (len(u.last) > 0 || failure != nil) {
		fmt.Fprintf(con.Stdout, "to undo: %s\n", u.printed)
	}
	if ctx.Err() != nil {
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

// runUndo brings back the sessions that the restore c.undone has replaced. If the backup may lack some of them, it
// brings back the others, and then fails.
func (c *sessionRestore) runUndo(ctx context.Context, a *admin.Client) error {
	all := selection{isPrefix: true}
	if err := c.locate(ctx, a); err != nil {
		return err
	}
	if err := awaitShipped(ctx, c.con, a, momentFlag{}, &all); err != nil {
		return err
	}
	if own := all.live.ClusterID; cmp.Or(c.source.fromCluster, own) != own {
		return &baton.Error{Code: baton.CodeBadRequest, Message: fmt.Sprintf(
			"that restore was made in cluster %s, but this is cluster %s: name the other one with --addr and --pki",
			c.source.fromCluster,
			own,
		)}
	}
	c.source.fromCluster = all.live.ClusterID
	backup, err := c.source.openArchive(ctx, c.from)
	if err != nil {
		return err
	}
	plan, doubt, err := c.undone.plan(backup, all)
	if err != nil {
		return err
	}
	extract, err := restore.ReadReplaced(c.undone.tag, func(watch func(*fsm.FSM)) error {
		backup.prepare = watch
		return backup.replayEach(ctx, c.con, plan, func(*archive.Reader, archive.Cut, *fsm.FSM) (bool, error) { return true, nil })
	})
	if err != nil {
		return err
	}
	defer extract.Close()
	first, err := extract.First()
	if first != nil {
		c.options.Overwrite, c.options.Timers = true, true
		err = c.restoreAll(ctx, a, extract, all)
	}
	switch {
	case err != nil:
		return err
	case doubt != "":
		return &baton.Error{
			Code:    baton.CodeBadRequest,
			Message: "the undo is incomplete if the restore was still running at the end of what the backup has: " + doubt,
		}
	case first == nil:
		return &baton.Error{Code: baton.CodeUnknownSession, Message: "that restore has replaced no session, so there is nothing to undo"}
	}
	return nil
}

// plan returns the cuts that have all entries since the mark. If the backup lacks some of these entries, doubt says
// why.
func (m *restoreMark) plan(a *openedArchive, wanted selection) (plan archive.Plan, doubt string, err error) {
	cluster, err := archive.Choose(a.clusters, choiceOf(wanted.live))
	if err != nil {
		return plan, "", err
	}
	if wanted.isBehind {
		doubt = "the cluster has not shipped its newest writes: see `baton status`"
	} else if err := checkEnds(cluster, wanted.live); err != nil {
		doubt = err.Error()
	}
	// A cell that the mark lacks may have been added during the restore, so all its entries count.
	cells := slices.AppendSeq(cluster.Cells(), maps.Keys(m.since))
	slices.Sort(cells)
	for _, cell := range slices.Compact(cells) {
		cut, isWhole, err := cluster.CutThrough(cell, m.since[cell])
		if err != nil {
			return plan, "", err
		}
		// A new base may be ahead of the segments. That only looks like a gap, so the running cluster decides.
		hasAllShipped := func(live admin.ChainStatus) bool {
			return live.Name == cut.Chain.ID.String() && live.Index <= cut.Until.Index
		}
		if !isWhole && !slices.ContainsFunc(wanted.live.Backup.Chains, hasAllShipped) {
			doubt = fmt.Sprintf("the backup of cell %s has a gap after index %d: see `baton snapshot list`", cell, cut.Until.Index)
		}
		plan.Cuts = append(plan.Cuts, cut)
	}
	return plan, doubt, nil
}
