package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/fsm"
)

// progressEvery is the time between two lines of progress.
const progressEvery = 2 * time.Second

// momentFlag is the value of --at.
type momentFlag archive.Moment

func (f *momentFlag) Type() string { return "moment" }

func (f *momentFlag) String() string {
	switch {
	case f.Index != 0:
		return strconv.FormatUint(f.Index, 10)
	case !f.Time.IsZero():
		return archive.FormatTime(f.Time)
	}
	return ""
}

func (f *momentFlag) Set(text string) error {
	if index, err := strconv.ParseUint(text, 10, 64); err == nil && index > 0 {
		*f = momentFlag{Index: index}
		return nil
	}
	at, err := time.Parse(time.RFC3339, text)
	if err != nil || at.IsZero() {
		return errors.New("want a time with its zone, such as 2026-03-01T14:05:00Z or 2026-03-01T15:05:00+01:00, or a log index")
	}
	*f = momentFlag{Time: archive.TimeOf(at.UnixMicro())}
	return nil
}

func (f *momentFlag) isSet() bool { return f.String() != "" }

// addMomentFlags adds the flags that choose a state in a continuous backup.
func (s *sourceFlags) addMomentFlags(f *pflag.FlagSet) {
	f.Var(&s.at, "at", "the moment in a continuous backup: a time such as 2026-03-01T14:05:00Z, or a log index (default: the newest)")
	f.StringVar(&s.fromCluster, "from-cluster", "", "the id of the cluster whose continuous backup is meant, if the location has several")
	f.StringSliceVar(
		&s.fromChains,
		"from-chain",
		nil,
		"the chain that is meant, for each cell that has several, as after the cell's recovery",
	)
}

// openedArchive is a continuous backup.
type openedArchive struct {
	reader   archive.Reader
	clusters []*archive.Cluster
	// readsOn is set if the caller of replayEach also reads the log after each cut, which then counts in the progress.
	readsOn bool
	// prepare, if set, is called by replayEach with each empty state before its replay.
	prepare func(*fsm.FSM)
}

// openArchive returns the continuous backup at source. It returns nil if source is a file, or if source has no
// continuous backup and no flag asks for one.
func (s *sourceFlags) openArchive(ctx context.Context, source string) (*openedArchive, error) {
	needsArchive := s.at.isSet() || s.fromCluster != "" || len(s.fromChains) > 0
	if err := awaitPath(ctx, source); err != nil {
		return nil, err
	}
	location, name := splitSnapshotSource(source)
	if source == standardStream || name != "" {
		if needsArchive {
			return nil, usageError{
				fmt.Errorf("--at and --from-cluster need the directory or the s3:// prefix of a continuous backup, and %s is none", source),
				"baton snapshot",
			}
		}
		return nil, nil
	}
	target, err := s.openTarget(location)
	if err != nil {
		return nil, usageError{err, "baton snapshot"}
	}
	chains, err := archive.List(ctx, target, archive.NamePrefix)
	if err != nil {
		return nil, localError{err}
	}
	a := &openedArchive{reader: archive.Reader{Target: target}, clusters: archive.Clusters(chains)}
	if !needsArchive && len(a.clusters) == 0 {
		return nil, nil
	}
	a.reader.Keys, err = readBackupKeys(s.keyFile)
	return a, err
}

// choiceOf returns the choice of a running cluster, and of the chains that it writes.
func choiceOf(live admin.Status) archive.Choice {
	choice := archive.Choice{Required: live.ClusterID}
	for _, chain := range live.Backup.Chains {
		choice.PreferredChains = append(choice.PreferredChains, chain.Name)
	}
	return choice
}

// choose returns the cluster and the chains that the flags name, or else those of the running cluster. live is the status of
// that cluster, or the zero value. With a cell, only the chain of that cell must be certain.
func (s *sourceFlags) choose(a *openedArchive, live admin.Status, cell string) (*archive.Cluster, error) {
	choice := choiceOf(live)
	choice.Required = s.fromCluster
	choice.Preferred = live.ClusterID
	choice.RequiredChains = s.fromChains
	choice.Cell = cell
	return archive.Choose(a.clusters, choice)
}

// plan returns the plan for the moment of the flags. With a cell, it covers only that cell. live is as in choose.
func (s *sourceFlags) plan(a *openedArchive, live admin.Status, cell string) (archive.Plan, error) {
	cluster, err := s.choose(a, live, cell)
	if err != nil {
		return archive.Plan{}, err
	}
	if cell != "" {
		return cluster.PlanCell(cell, archive.Moment(s.at))
	}
	plan, err := cluster.PlanAll(archive.Moment(s.at))
	return plan, cmp.Or(err, plan.CheckWhole())
}

// replayEach replays the cells of a plan into a temporary database, one after the other, and calls use with each until it
// returns false.
func (a *openedArchive) replayEach(
	ctx context.Context,
	con *console,
	plan archive.Plan,
	use func(*archive.Reader, archive.Cut, *fsm.FSM) (more bool, err error),
) error {
	if plan.IsEarlier {
		fmt.Fprintln(con.Stderr, "warning: "+earlierMomentNote(plan.Time))
	}
	for _, warning := range plan.OtherHistories() {
		fmt.Fprintln(con.Stderr, "warning: "+warning)
	}
	for _, end := range plan.EarlyEnds {
		fmt.Fprintln(con.Stderr, "warning: "+earlyEndNote(end.Cell, end.Time))
	}
	more := true
	for i := 0; more && i < len(plan.Cuts); i++ {
		cut, reader := plan.Cuts[i], a.reader
		total := cut.Bytes()
		if a.readsOn {
			total += cut.BytesAfter()
		}
		reader.OnRead = newProgress(con).counter(total)
		if err := reader.WithScratch(func(r *archive.Reader, state *fsm.FSM) error {
			if a.prepare != nil {
				a.prepare(state)
			}
			reached, err := r.Replay(ctx, cut, state)
			if err == nil {
				con.logf("reached %s, index %d of cell %s", archive.FormatTime(reached.Time), reached.Index, reached.Cell)
				more, err = use(r, cut, state)
			}
			return err
		}); err != nil {
			return explainInterrupt(ctx, err)
		}
	}
	return nil
}

func earlierMomentNote(at time.Time) string {
	return "slots were moving between the cells, or the newest files of a cell are missing, so the state is that of an earlier moment, up to " + archive.FormatTime(
		at,
	)
}

func earlyEndNote(cell string, end time.Time) string {
	return fmt.Sprintf(
		"the backup of cell %s ends before that moment, at %s. Unless the cell was idle since, its later writes are missing",
		cell,
		archive.FormatTime(end),
	)
}

// readAsBackup calls read with a state in the format of a backup file.
func readAsBackup(ctx context.Context, state *fsm.FSM, read func(io.Reader) error) error {
	saved := state.OpenBackup()
	defer saved.Close()
	r, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })()
	written := make(chan struct{})
	go func() {
		defer close(written)
		w.CloseWithError(saved.Write(w))
	}()
	err := read(r)
	_ = r.Close()
	<-written
	return err
}

// progress prints how much of an archive has been read.
type progress struct {
	con     *console
	printed time.Time
	isDone  bool
}

func newProgress(con *console) *progress { return &progress{con: con} }

func (p *progress) report(done, total int64) {
	if p.isDone || done < total && time.Since(p.printed) < progressEvery {
		return
	}
	p.printed, p.isDone = time.Now(), done >= total
	p.con.logf("read %s of %s", formatSize(uint64(done)), formatSize(uint64(total)))
}

// counter returns the archive.Reader.OnRead for files of a total size.
func (p *progress) counter(total int64) func(int64) error {
	var done int64
	return func(bytes int64) error {
		done += bytes
		p.report(min(done, total), total)
		return nil
	}
}
