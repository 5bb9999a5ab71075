package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/archive"
	"github.com/baton-cluster/baton/internal/operator/restore"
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

// extractSessions reads the selected sessions from a backup. It fails if there is none.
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
	if err == nil && len(extract.Sessions) == 0 {
		extract.Close()
		err = &baton.Error{Code: baton.CodeUnknownSession, Message: fmt.Sprintf(
			"no session of this backup matches %q: name a moment with --at, or a file, from when the session existed; see `baton snapshot list`",
			wanted.name,
		)}
	}
	return extract, err
}

func (s sourceFlags) extractFromArchive(ctx context.Context, con *console, a *openedArchive, wanted selection) (*restore.Extract, error) {
	own := wanted.live.ClusterID
	if wanted.isShipped && cmp.Or(s.fromCluster, own) == own && slices.ContainsFunc(a.clusters, func(c *archive.Cluster) bool {
		return c.ID == own && s.at.Time.After(c.End) && c.CheckTime(wanted.cell, s.at.Time) == nil && checkEnds(c, wanted.live) == nil
	}) {
		s.at = momentFlag{} // the cluster has been idle since its backup's end
	}
	plan, err := s.plan(a, own, wanted.cell)
	if err != nil {
		return nil, err
	}
	if wanted.isShipped && wanted.isAtTarget && plan.Cuts[0].Chain.ID.Cluster == own {
		if err := checkIdle(a, plan.EarlyEnds, wanted.live); err != nil {
			return nil, err
		}
		plan.EarlyEnds = nil
	}
	a.readsOn = own != ""
	return restore.ReadCells(wanted.matches, func(readCell func(io.Reader) error) error {
		return a.replayEach(ctx, con, plan, func(r *archive.Reader, cut archive.Cut, state *fsm.FSM) (bool, error) {
			if err := readAsBackup(ctx, state, readCell); err != nil {
				return false, err
			}
			if own != "" {
				printTakenBack(con.Stderr, r.TakenBack(ctx, cut.Chain, state.Store().Reader, wanted.matches))
			}
			return wanted.mayMatchBeyond(state), nil
		})
	})
}

// checkIdle fails unless the chains that end early have all that the running cluster has shipped. Only then were their cells idle.
func checkIdle(a *openedArchive, ends []archive.EarlyEnd, live admin.Status) error {
	cluster, err := archive.Choose(a.clusters, archive.Choice{Required: live.ClusterID}, time.Time{})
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
