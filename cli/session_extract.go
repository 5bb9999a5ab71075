package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/backup/restore"
	"github.com/baton-cluster/baton/fsm"
)

const (
	// shippedPoll is how often a command asks whether the cluster has shipped a moment.
	shippedPoll = 500 * time.Millisecond
	// shippedPatience is how long it does so, beyond the policy's interval.
	shippedPatience = 15 * time.Second
)

// selection names the sessions that a command takes from a backup.
type selection struct {
	name     string
	isPrefix bool
	cell     string // the cell whose backup has them; empty: any
	// listsTakenBack is set if the command prints the withdrawals of access that came after the moment.
	listsTakenBack bool
	// needsNewest is set if the running cluster's backup must have all writes, even though no moment is named.
	needsNewest bool
	// live is the status of the running cluster, or the zero value.
	live admin.Status
	// isShipped is set if that cluster has shipped each write up to the moment, even if its backup ends before.
	isShipped bool
	// isBehind is set if it has not done so in time.
	isBehind bool
	// isAtTarget is set if the backup is the one to which that cluster writes.
	isAtTarget bool
}

func (s selection) matches(id string) bool {
	return id == s.name || s.isPrefix && strings.HasPrefix(id, s.name)
}

// mayMatchBeyond reports, given the state of one cell, whether the selection may also match sessions in other cells.
func (s selection) mayMatchBeyond(state *fsm.FSM) bool {
	return s.isPrefix || !state.Store().HasSession(s.name)
}

// sessionSource holds the flags of the commands that take sessions from a backup, by default from the running cluster's
// own.
type sessionSource struct {
	con        *console
	command    string // for usage errors
	cluster    clusterFlags
	source     sourceFlags
	from, cell string
	// policy is that of the running cluster.
	policy admin.BackupPolicy
}

func (c *sessionSource) addFlags(cmd *cobra.Command, fromUsage string) {
	c.cluster.addFlags(cmd)
	f := cmd.Flags()
	c.source.addFlags(f)
	c.source.addMomentFlags(f)
	f.StringVar(&c.from, "from", "", fromUsage)
	f.StringVar(&c.cell, "from-cell", "", "read only this cell of a continuous backup; --at INDEX needs it if the cluster has several")
}

// locate reads the running cluster's policy, and makes its target the source unless --from is set.
func (c *sessionSource) locate(ctx context.Context, a *admin.Client) (err error) {
	request, cancel := context.WithTimeout(ctx, c.cluster.timeout)
	defer cancel()
	if c.policy, err = a.BackupPolicy(request); err != nil || c.from != "" {
		return err
	}
	if c.policy.Target == "" {
		return usageError{
			errors.New("the cluster has no continuous backup: name a backup with --from, such as a file of `baton snapshot save`"),
			c.command,
		}
	}
	c.from, c.source.endpoint = c.policy.Target, cmp.Or(c.source.endpoint, c.policy.Endpoint)
	c.source.region = c.policy.Region
	if err := awaitPath(ctx, c.from); err != nil {
		return err
	}
	if strings.HasPrefix(c.from, "/") && !isDir(c.from) {
		return localError{
			fmt.Errorf("the cluster's backup is in %s, which this machine does not have: name its path here with --from", c.from),
		}
	}
	return nil
}

// extractLive reads the selected sessions. If the source is a continuous backup, it first waits until the running
// cluster has shipped the moment.
func (c *sessionSource) extractLive(ctx context.Context, a *admin.Client, wanted selection) (*restore.Extract, error) {
	if err := c.locate(ctx, a); err != nil {
		return nil, err
	}
	wanted.cell = c.cell
	wanted.isAtTarget = c.from == c.policy.Target
	if _, file := splitSnapshotSource(c.from); file == "" {
		if err := awaitShipped(ctx, c.con, a, c.source.at, &wanted); err != nil {
			return nil, err
		}
		if err := c.checkShipped(wanted); err != nil {
			return nil, err
		}
	}
	return c.source.extractSessions(ctx, c.con, c.from, wanted)
}

// checkShipped refuses a moment of the running cluster whose writes are not all in the backup. A replay would end
// before them, as it does for an idle cell. It only warns if any recent state will do, or if that of another cluster is
// wanted.
func (c *sessionSource) checkShipped(wanted selection) error {
	const lacking = "the cluster has not shipped all writes up to that moment: see `baton status`"
	own := wanted.live.ClusterID
	isOwn := cmp.Or(c.source.fromCluster, own) == own
	isPaused := wanted.needsNewest && wanted.live.Backup.Paused != nil
	switch {
	case !wanted.isBehind && !isPaused:
	case isOwn && (c.source.at.isSet() || wanted.needsNewest):
		return &baton.Error{
			Code:    baton.CodeBadRequest,
			Message: lacking + ". Name an earlier moment with --at, or with --from-cell a cell whose backup works",
		}
	default:
		fmt.Fprintln(c.con.Stderr, "warning: "+lacking)
	}
	return nil
}

// requireSession returns the first session of an extract. It fails if there is none.
func requireSession(extract *restore.Extract, wanted selection) (*restore.Session, error) {
	s, err := extract.First()
	if err == nil && s == nil {
		err = &baton.Error{Code: baton.CodeUnknownSession, Message: fmt.Sprintf(
			"no session of this backup matches %q: name a moment with --at, or a file, from when the session existed; see `baton snapshot list`",
			wanted.name,
		)}
	}
	return s, err
}

// extractSessions reads the selected sessions from a backup.
func (s *sourceFlags) extractSessions(
	ctx context.Context,
	con *console,
	source string,
	wanted selection,
) (extract *restore.Extract, err error) {
	a, err := s.openArchive(ctx, source)
	switch {
	case err != nil:
	case a != nil:
		extract, err = s.extractFromArchive(ctx, con, a, wanted)
	default:
		err = s.open(ctx, con, source, func(b openedBackup) (err error) {
			extract, err = restore.Read(b, b.keys, wanted.matches)
			return err
		})
	}
	return extract, err
}

func (s sourceFlags) extractFromArchive(ctx context.Context, con *console, a *openedArchive, wanted selection) (*restore.Extract, error) {
	own := wanted.live.ClusterID
	c, err := s.choose(a, wanted.live, wanted.cell)
	if err != nil {
		return nil, err
	}
	isPastEnd := c.ID == own && s.at.Time.After(c.End) && c.CheckTime(wanted.cell, s.at.Time) == nil
	if wanted.isShipped && isPastEnd && checkEnds(c, wanted.live) == nil {
		s.at = momentFlag{} // the cluster has been idle since its backup's end
	}
	plan, err := s.plan(a, wanted.live, wanted.cell)
	if err != nil {
		return nil, err
	}
	if wanted.needsNewest && plan.Cuts[0].Chain.ID.Cluster == own {
		if err := checkHasEnds(a, plan, wanted.live); err != nil {
			return nil, err
		}
	}
	if wanted.isShipped && wanted.isAtTarget && plan.Cuts[0].Chain.ID.Cluster == own {
		if err := checkIdle(a, plan.EarlyEnds, wanted.live); err != nil {
			return nil, err
		}
		plan.EarlyEnds = nil
	}
	a.readsOn = wanted.listsTakenBack
	return restore.ReadCells(wanted.matches, func(readCell func(io.Reader) error) error {
		return a.replayEach(ctx, con, plan, func(r *archive.Reader, cut archive.Cut, state *fsm.FSM) (bool, error) {
			if err := readAsBackup(ctx, state, readCell); err != nil {
				return false, err
			}
			if wanted.listsTakenBack {
				printTakenBack(con.Stderr, r.TakenBack(ctx, cut.Chain, state.Store().Reader, wanted.matches))
			}
			return wanted.mayMatchBeyond(state), nil
		})
	})
}

// checkHasEnds fails unless the archive has all that the running cluster has shipped, of the cells of a plan.
func checkHasEnds(a *openedArchive, plan archive.Plan, live admin.Status) error {
	var ends []archive.EarlyEnd
	for _, cut := range plan.Cuts {
		last := cut.Base
		if n := len(cut.Segments); n > 0 {
			last = cut.Segments[n-1]
		}
		ends = append(ends, archive.EarlyEnd{Cell: cut.Chain.ID.Cell, Time: last.Time})
	}
	return checkIdle(a, ends, live)
}

// checkIdle fails unless the chains that end early have all that the running cluster has shipped. Only then were their cells idle.
func checkIdle(a *openedArchive, ends []archive.EarlyEnd, live admin.Status) error {
	cluster, err := archive.Choose(a.clusters, choiceOf(live))
	if err != nil {
		return err
	}
	for _, chain := range live.Backup.Chains {
		i := slices.IndexFunc(ends, func(e archive.EarlyEnd) bool { return e.Cell == chain.Cell })
		if i >= 0 && !hasEnd(cluster, chain) {
			return &baton.Error{
				Code: baton.CodeBadRequest,
				Message: fmt.Sprintf("the files of cell %s after %s are missing: name a moment up to then, "+
					"or with --from-cell another cell", chain.Cell, archive.FormatTime(ends[i].Time)),
			}
		}
	}
	return nil
}

// awaitShipped waits until the running cluster's backup has a moment, for little more than the policy's interval. It sets
// the fields live, isShipped and isBehind of wanted.
func awaitShipped(ctx context.Context, con *console, a *admin.Client, at momentFlag, wanted *selection) error {
	began := time.Now()
	for first := true; ; first = false {
		asked := time.Now()
		request, cancel := context.WithTimeout(ctx, shippedPatience)
		status, err := a.Status(request)
		cancel()
		if err != nil {
			return err
		}
		lacksMoment := func(c admin.ChainStatus) bool {
			if at.Index != 0 {
				return c.Cell == cmp.Or(wanted.cell, firstCell) && c.Index < at.Index && c.UnarchivedUS > 0
			}
			return cmp.Or(wanted.cell, c.Cell) == c.Cell && c.UnarchivedUS > 0 && !c.Time.After(cmp.Or(at.Time, began))
		}
		b := status.Backup
		isKnown := status.HasAllChains() || slices.ContainsFunc(b.Chains, func(c admin.ChainStatus) bool { return c.Cell == wanted.cell })
		waits := b.Continuous && !isKnown || slices.ContainsFunc(b.Chains, lacksMoment)
		wanted.live, wanted.isShipped = status, !waits && !at.Time.After(asked)
		if !waits || at.Time.After(asked) {
			return nil
		}
		if b.Error != "" && wanted.cell == "" || time.Since(began) > time.Duration(b.EveryUS)*time.Microsecond+shippedPatience {
			wanted.isBehind = true
			return nil
		}
		if first {
			con.logf("waiting until the cluster has shipped that moment")
		}
		select {
		case <-time.After(shippedPoll):
		case <-ctx.Done():
			return explainInterrupt(ctx, ctx.Err())
		}
	}
}

// printTakenBack prints the result of archive.Reader.TakenBack.
func printTakenBack(w io.Writer, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(w, "The restore takes back these later withdrawals of access. Repeat them:\n  %s\n", strings.Join(lines, "\n  "))
	}
}
