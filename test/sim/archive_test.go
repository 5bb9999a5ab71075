package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/archive"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/recovery"
	"github.com/baton-cluster/baton/test/rig"
)

// The ways in which a shakyTarget handles an upload.
const (
	targetWorks = iota
	targetRefuses
	targetLosesResponse
	targetHangs
	targetMoods
)

// shakyTarget is a folder that fails on request.
type shakyTarget struct {
	backup.Folder
	mood atomic.Int32
	// hidden, if set, has the names of the files that List and Open do not find.
	hidden atomic.Pointer[[]string]
}

func (f *shakyTarget) isHidden(name string) bool {
	hidden := f.hidden.Load()
	return hidden != nil && slices.Contains(*hidden, name)
}

func (f *shakyTarget) List(ctx context.Context, prefix string) (map[string]int64, error) {
	files, err := f.Folder.List(ctx, prefix)
	maps.DeleteFunc(files, func(name string, _ int64) bool { return f.isHidden(name) })
	return files, err
}

func (f *shakyTarget) Open(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	if f.isHidden(name) {
		return nil, 0, fs.ErrNotExist
	}
	return f.Folder.Open(ctx, name)
}

// linkedTarget is a shakyTarget as one machine reaches it.
type linkedTarget struct {
	*shakyTarget
	isCutOff func() bool
}

func (l linkedTarget) Put(ctx context.Context, name string, data io.Reader) error {
	if l.isCutOff() {
		return errors.New("no route to the target")
	}
	return l.shakyTarget.Put(ctx, name, data)
}

// String is no path, so that each node opens the target through Config.OpenBucket.
func (f *shakyTarget) String() string { return "shaky" }

func (f *shakyTarget) Put(ctx context.Context, name string, data io.Reader) error {
	switch f.mood.Load() {
	case targetRefuses:
		return errors.New("the target is down")
	case targetLosesResponse:
		return errors.Join(f.Folder.Put(ctx, name, data), errors.New("the response is lost"))
	case targetHangs:
		<-ctx.Done()
		return ctx.Err()
	}
	return f.Folder.Put(ctx, name, data)
}

// archiveScene is a cluster with an encrypted continuous backup. Only its first node has the settings.
type archiveScene struct {
	*stage
	target     *shakyTarget
	reader     archive.Reader
	privateKey string
	sessions   []string
	// cutOff is the machine that cannot write to the target, or nil.
	cutOff atomic.Pointer[machine]
	// hasLosses is set by a scene that destroys files.
	hasLosses bool
}

// withArchive calls play once the first base is written. Afterwards it verifies the archive, and returns it.
func withArchive(t *testing.T, seed uint64, backups server.Backups, play func(*archiveScene)) (*archiveScene, *archive.Cluster) {
	private, public, err := backup.GenerateKey()
	rig.Must(t, err)
	publicKeys, err := backup.ParsePublicKeys(public)
	rig.Must(t, err)
	a := &archiveScene{target: &shakyTarget{Folder: backup.Folder(t.TempDir())}, privateKey: private}
	a.reader.Target = a.target
	a.reader.Keys, err = backup.ParsePrivateKeys(strings.NewReader(private))
	rig.Must(t, err)
	prepare := func(w *world) {
		w.useTrueRates()
		w.configure = func(m *machine, cfg *server.Config) {
			target := linkedTarget{a.target, func() bool { return a.cutOff.Load() == m }}
			if m == w.machines[0] {
				own := backups
				own.To = target
				cfg.Backups, cfg.BackupKeys = &own, publicKeys
			}
			cfg.OpenBucket = func(string, string) (backup.Target, error) { return target, nil }
		}
	}
	preparedScene(t, seed, lightLAN, prepare, func(s *stage) {
		a.stage = s
		for i := range 8 {
			id, _, err := s.machines[0].running().
				OpenSession(s.c.within(patience), server.SessionOptions{ID: fmt.Sprint("kept-", i), TTL: baton.TTLNever})
			rig.Must(s.t, err)
			a.sessions = append(a.sessions, id)
		}
		a.awaitShipped()
		play(a)
	})
	cluster := a.list(t)
	faults, err := a.reader.Verify(t.Context(), cluster, func(v archive.Verified) { t.Logf("%+v", v) })
	rig.Must(t, err)
	for _, f := range faults {
		if !a.hasLosses || f.Until.IsZero() {
			t.Errorf("the verification finds %+v", f)
		}
	}
	return a, cluster
}

func (a *archiveScene) list(t *testing.T) *archive.Cluster {
	chains, err := archive.List(context.Background(), a.target, archive.NamePrefix)
	rig.Must(t, err)
	return archive.Clusters(chains)[0]
}

// bump writes to a session through some node that runs. It may fail.
func (a *archiveScene) bump(n int) {
	if node := a.machines[n%machinesCount].running(); node != nil {
		_, _ = node.Call(a.c.within(callTime), a.sessions[n%len(a.sessions)], "bump", nil)
	}
}

func (a *archiveScene) awaitBackup(what string, ok func(admin.BackupStatus) bool) (b admin.BackupStatus) {
	a.t.Helper()
	a.await(settleWithin, what, func() error {
		st, err := a.admin.Status(a.c.within(callTime))
		b = st.Backup
		if err == nil && (!st.HasAllChains() || !ok(b)) {
			err = fmt.Errorf("%+v", b)
		}
		return err
	})
	return b
}

func (a *archiveScene) awaitShipped() admin.BackupStatus {
	a.t.Helper()
	return a.awaitBackup(
		"backup of all writes",
		func(b admin.BackupStatus) bool { return b.Continuous && b.UnarchivedUS == 0 && b.Error == "" },
	)
}

// erase returns when all nodes have erased their files.
func (a *archiveScene) erase() {
	nodes, err := a.admin.Erase(a.c.within(settleWithin), nil)
	if err != nil || slices.ContainsFunc(nodes, func(n admin.ErasureProgress) bool { return n.State != admin.ErasureDone }) {
		a.t.Fatalf("the erasure: %+v, %v", nodes, err)
	}
}

// TestArchiveReplaysToAnyIndex: while leaders die, slots move and the target fails, the test notes the state of each cell at
// random moments. A restore to each of these indexes has the same hash, and one to each time has each session once.
func TestArchiveReplaysToAnyIndex(t *testing.T) {
	for _, seed := range parseSeeds(t, setting(envSeeds, "1")) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			var samples []recovery.SnapshotInfo
			var times []time.Time
			var gaps uint64
			a, cluster := withArchive(t, seed, server.Backups{Interval: 2 * time.Second}, func(a *archiveScene) {
				ctx, stop := context.WithCancel(context.Background())
				var jobs sync.WaitGroup
				added := a.planCell("b")
				jobs.Go(func() {
					for n := 0; ctx.Err() == nil; n++ {
						a.bump(n)
						time.Sleep(100 * time.Millisecond)
					}
				})
				disturbed, calmDown := context.WithCancel(ctx)
				jobs.Go(func() {
					defer stop()
					samples, times = a.sample(disturbed, rand.New(rand.NewPCG(seed, 9)))
				})
				a.disturb(rand.New(rand.NewPCG(seed, 10)), added)
				calmDown()
				jobs.Wait()
				gaps = a.awaitShipped().Gaps
			})
			a.checkIndexes(t, cluster, samples, gaps)
			a.checkTimes(t, cluster, times, gaps)
		})
	}
}

// sample saves the state of a random cell at random times, until ctx has ended and it has enough samples. With some seeds,
// most attempts during the faults fail.
func (a *archiveScene) sample(ctx context.Context, rng *rand.Rand) (samples []recovery.SnapshotInfo, times []time.Time) {
	const samplesMin, attemptsMax = 10, 1000
	for range attemptsMax {
		if ctx.Err() != nil && len(samples) >= samplesMin {
			break
		}
		time.Sleep(time.Duration(rng.Int64N(int64(2 * time.Second))))
		var file bytes.Buffer
		if _, err := a.admin.InCell([]string{"first", "b"}[rng.IntN(2)]).SaveSnapshot(a.c.within(callTime), &file); err != nil {
			continue
		}
		if _, err := recovery.InspectSnapshot(bytes.NewReader(file.Bytes())); !errors.Is(err, backup.ErrNoKey) {
			a.violation("a node has handed out a backup that needs no key: %v", err)
		}
		if info, err := recovery.InspectSnapshot(&file, a.reader.Keys...); err == nil {
			samples, times = append(samples, info), append(times, archive.TimeOf(time.Now().UnixMicro()))
		}
	}
	return samples, times
}

// disturb adds a cell, and kills leaders and spoils the target while that cell gets its slots.
func (a *archiveScene) disturb(rng *rand.Rand, cell []*machine) {
	a.startAll(cell)
	a.awaitBackup("base of the new cell", func(b admin.BackupStatus) bool { return len(b.Chains) == 2 && !b.AwaitsBase })
	a.await(healthyWithin, "response to balance", func() error { return a.admin.BalanceCells(a.c.within(callTime)) })
	for round := range targetMoods {
		a.countFault("target-and-leader")
		a.target.mood.Store(int32(targetMoods - 1 - round))
		time.Sleep(time.Duration(rng.Int64N(int64(6 * time.Second))))
		st, err := a.admin.InCell([]string{"first", "b"}[round%2]).Status(a.c.within(callTime))
		if err != nil || st.Leader == "" {
			continue
		}
		leader := a.named(st.Leader)
		leader.stop(rng.IntN(2) == 0)
		time.Sleep(time.Duration(rng.Int64N(int64(4 * time.Second))))
		a.startAll([]*machine{leader})
	}
	a.changeCells("balance", a.admin.BalanceCells)
}

func (a *archiveScene) replay(t *testing.T, cut archive.Cut) *fsm.FSM {
	state := fsm.New(nil)
	_, err := a.reader.Replay(t.Context(), cut, state)
	rig.Must(t, err)
	return state
}

func (a *archiveScene) checkIndexes(t *testing.T, cluster *archive.Cluster, samples []recovery.SnapshotInfo, gaps uint64) {
	checked := 0
	for _, s := range samples {
		if s.Cell == "" {
			s.Cell = "first"
		}
		plan, err := cluster.PlanCell(s.Cell, archive.Moment{Index: s.Index})
		if err != nil {
			chain := cluster.Chains[slices.IndexFunc(cluster.Chains, func(c *archive.Chain) bool { return c.ID.Cell == s.Cell })]
			if gaps == 0 && s.Index > chain.Bases[0].Last && s.Index < chain.Segments[len(chain.Segments)-1].Last {
				t.Errorf("no gap was reported, but %v", err)
			}
			continue
		}
		checked++
		if st := a.replay(t, plan.Cuts[0]).Store(); fmt.Sprintf("%016x", st.Hash()) != s.StateHash || st.Index() != s.Index {
			t.Errorf(
				"cell %s had the hash %s at index %d, but its restore has %016x at %d",
				s.Cell,
				s.StateHash,
				s.Index,
				st.Hash(),
				st.Index(),
			)
		}
	}
	t.Logf("%d of %d indexes were restored, with %d gaps", checked, len(samples), gaps)
	if checked < len(samples)/2 || checked < 5 {
		t.Error("too few")
	}
}

func (a *archiveScene) checkTimes(t *testing.T, cluster *archive.Cluster, times []time.Time, gaps uint64) {
	var steppedBack time.Duration
	for _, at := range append(times, time.Time{}) {
		plan, err := cluster.PlanAll(archive.Moment{Time: at})
		if err != nil {
			if gaps == 0 && !at.After(cluster.End) {
				t.Errorf("no gap was reported, but %v", err)
			}
			continue
		}
		steppedBack = max(steppedBack, at.Sub(plan.Time))
		var sum uint64
		found := map[string]bool{}
		for _, cut := range plan.Cuts {
			st := a.replay(t, cut).Store()
			sum += st.Cells().BackupPart().Sum
			for _, id := range a.sessions {
				found[id] = found[id] || st.HasSession(id) || slices.Contains(st.Cells().ExportedAfter("", len(a.sessions)), id)
			}
		}
		if sum != 0 || slices.ContainsFunc(a.sessions, func(id string) bool { return !found[id] }) {
			t.Errorf("the restore to %v has the sum %x, and the sessions %v", at, sum, found)
		}
	}
	t.Logf("handoffs have forced a moment that is up to %v earlier", steppedBack)
}

// TestArchiveOutlastsAnOutage: the status tells of an outage, and another leader ships the log afterwards.
func TestArchiveOutlastsAnOutage(t *testing.T) {
	withArchive(t, 1, server.Backups{}, func(a *archiveScene) {
		a.target.mood.Store(targetRefuses)
		for n := range 100 {
			a.bump(n)
		}
		a.awaitBackup("report of the outage", func(b admin.BackupStatus) bool {
			return b.Error != "" && b.UnarchivedUS > (15*time.Second).Microseconds()
		})
		rig.Must(a.t, a.admin.TransferLeader(a.c.within(patience)))
		a.target.mood.Store(targetWorks)
		if b := a.awaitShipped(); b.Gaps != 0 {
			a.t.Errorf("the outage has left a gap: %+v", b)
		}
	})
}

// TestErasureAndArchive: an erasure leaves a gap only if the target is dead, and ends anyway.
func TestErasureAndArchive(t *testing.T) {
	_, cluster := withArchive(t, 1, server.Backups{Interval: time.Minute}, func(a *archiveScene) {
		a.bump(0)
		a.erase()
		if b := a.awaitShipped(); b.Gaps != 0 {
			a.t.Errorf("with a target that works: %+v", b)
		}
		a.target.mood.Store(targetRefuses)
		a.bump(0)
		a.erase()
		a.awaitBackup("report of the gap", func(b admin.BackupStatus) bool { return b.Gaps == 1 && b.AwaitsBase && b.UnarchivedUS > 0 })
		a.target.mood.Store(targetWorks)
		a.awaitShipped()
	})
	if n := len(cluster.Chains[0].Intervals()); n != 2 {
		t.Errorf("the chain has %d intervals", n)
	}
}

// TestArchiveIsKept: an idle cluster uploads nothing, lost files lead to a new base, and old files go.
func TestArchiveIsKept(t *testing.T) {
	const retain = time.Minute
	withArchive(t, 1, server.Backups{Interval: time.Second}, func(a *archiveScene) {
		time.Sleep(5 * time.Second)
		before := a.awaitShipped().Chains[0].Index
		time.Sleep(20 * time.Second)
		if after := a.awaitShipped().Chains[0].Index; after != before {
			a.t.Errorf("an idle cluster has shipped the entries from %d to %d", before, after)
		}

		_, err := a.admin.SetBackupPolicy(a.c.within(patience), admin.BackupPolicyChange{RetainUS: new(retain.Microseconds())})
		rig.Must(a.t, err)
		for n := range 100 {
			a.bump(n)
			time.Sleep(time.Second)
		}
		cluster := a.list(a.t)
		if age := time.Since(cluster.Start); age < retain || age > retain*3/2+5*time.Second || len(cluster.Chains[0].Intervals()) != 1 {
			a.t.Errorf("the oldest moment is %v old, in %d intervals", age, len(cluster.Chains[0].Intervals()))
		}

		_, err = a.admin.SetBackupPolicy(
			a.c.within(patience),
			admin.BackupPolicyChange{RetainUS: new(int64(0))},
		) // no base is due for its age
		rig.Must(a.t, err)
		time.Sleep(2 * time.Second)
		a.hasLosses = true
		rig.Must(a.t, os.RemoveAll(string(a.target.Folder)))
		rig.Must(a.t, a.admin.TransferLeader(a.c.within(patience)))
		a.awaitBackup("new base", func(b admin.BackupStatus) bool {
			chains, _ := archive.List(context.Background(), a.target, archive.NamePrefix)
			return len(chains) > 0 && len(chains[0].Bases) > 0 && len(b.Losses) > 0
		})
		a.awaitShipped()
	})
}

// TestRecordChain writes the chain of a short run under all kinds of load, for backup/archive/testdata.
func TestRecordChain(t *testing.T) {
	dir := os.Getenv("BATON_RECORD_CHAIN")
	if dir == "" {
		t.Skip("BATON_RECORD_CHAIN names no new directory")
	}
	a, _ := withArchive(t, 1, server.Backups{Interval: 2 * time.Second}, func(a *archiveScene) {
		a.load()
		a.openBank(a.c, 4, time.Second)
		a.loadListings()
		a.loadTalks(4)
		a.loadWorkflows(8)
		time.Sleep(6 * time.Second)
		a.leader().stop(true)
		time.Sleep(6 * time.Second)
	})
	rig.Must(t, os.CopyFS(dir, os.DirFS(string(a.target.Folder))))
	rig.Must(t, os.WriteFile(filepath.Join(dir, "key"), []byte(a.privateKey+"\n"), 0o600))
}
