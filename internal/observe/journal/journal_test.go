package journal

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/measure/meter"
	"github.com/baton-cluster/baton/test/rig"
)

func TestFileIsBoundedAndSkipsDamage(t *testing.T) {
	f := file[[]int]{filepath.Join(t.TempDir(), "f"), 100}
	read := func(since int64) (list []int, truncated bool) {
		truncated, err := f.read(time.Unix(since, 0), func(_ time.Time, r []int) { list = append(list, r[0]) })
		rig.Must(t, err)
		return list, truncated
	}
	for i := range 100 {
		rig.Must(t, f.append(time.Unix(int64(i), 0), []int{i}))
		if list, truncated := read(0); truncated != (len(list) <= i) || len(list) > 20 || list[len(list)-1] != i {
			t.Fatalf("after record %d: %v, truncated: %v", i, list, truncated)
		}
	}
	info, err := os.Stat(f.path)
	rig.Must(t, err)
	rig.Must(t, os.Truncate(f.path, info.Size()-1))
	if _, r, err := f.last(); err != nil || r[0] != 98 {
		t.Errorf("the last record before the damage: %v, %v", r, err)
	}
	rig.Must(t, f.append(time.Unix(100, 0), []int{100}))
	if list, truncated := read(97); truncated || !slices.Equal(list, []int{97, 98, 100}) {
		t.Errorf("%v, truncated: %v", list, truncated)
	}
}

func startJournal(dir, version string, failovers *[]admin.Failover) *Journal {
	j := New(Config{
		Dir: dir, Name: "n1", Version: version, Meter: meter.New(), Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
		Failovers: func() []admin.Failover { return *failovers },
	})
	j.Start()
	return j
}

func reportOf(t *testing.T, since time.Duration, journals ...*Journal) admin.Report {
	var excerpts []excerpt
	for _, j := range journals {
		e, err := j.readExcerpt(excerptRequest{Since: since, Events: true})
		rig.Must(t, err)
		excerpts = append(excerpts, e)
	}
	return mergeReport(excerpts)
}

func TestJournalOutlivesProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, none := t.TempDir(), new([]admin.Failover)
		run := meter.Run{Session: "s", Method: "add", Known: true}
		j := startJournal(dir, "v1", none)
		j.cfg.Meter.RecordRun(run)
		j.Close(Stop{})
		time.Sleep(time.Hour)

		j = startJournal(dir, "v2", none)
		j.cfg.Meter.RecordRun(run)
		j.cfg.Meter.RecordCutOff(meter.CutOff{Session: "s", Why: meter.Shutdown})
		j.Close(Stop{})
		startJournal(dir, "v3", none) // crashes
		j = startJournal(dir, "v3", none)
		j.cfg.Meter.RecordRun(run)

		r := reportOf(t, 2*time.Hour, j)
		var stops []string
		for _, restart := range r.Restarts {
			stops = append(stops, restart.FromVersion+" "+restart.Stop)
		}
		if !slices.Equal(stops, []string{" none", "v1 clean", "v2 forced", "v3 crash"}) || r.Calls != 3 || r.CutOffTotal != 1 ||
			len(r.CutOff) != 1 {
			t.Errorf("%+v", r)
		}
		if r := reportOf(t, time.Minute, j); len(r.Restarts) != 3 || r.Calls != 2 {
			t.Errorf("the last minute: %+v", r)
		}
	})
}

func TestFailoverOfTwoLeadersIsReportedOnce(t *testing.T) {
	lost := time.Now()
	first := []admin.Failover{{Incarnation: 6}, {Incarnation: 7, LostAt: lost, AssignedAt: lost.Add(time.Second), Sessions: 1}}
	second := []admin.Failover{{Incarnation: 7, LostAt: lost.Add(3 * time.Second), AssignedAt: lost.Add(3 * time.Second), Sessions: 4}}
	a, b := startJournal(t.TempDir(), "v1", &first), startJournal(t.TempDir(), "v1", &second)
	reportOf(t, time.Hour, a)
	first[1].Sessions = 2
	f := reportOf(t, time.Hour, a, b).Failovers
	if len(f) != 1 || f[0].Sessions != 6 || f[0].TookUS != 3e6 || a.Stats().Failovers.Count() != 1 {
		t.Errorf("%+v", f)
	}
}

func TestFailedWritesAreCounted(t *testing.T) {
	if j := startJournal(filepath.Join(t.TempDir(), "missing"), "v1", new([]admin.Failover)); j.Stats().Failures == 0 {
		t.Error("no failure")
	}
}

// TestForgetSessions: the files keep the ids and users of open sessions only.
// TestForgetAlarmNames: no name of an alarm stays in the files or reaches them later, and the runs still count.
func TestForgetAlarmNames(t *testing.T) {
	m := meter.New()
	j := New(
		Config{
			Dir:       t.TempDir(),
			Meter:     m,
			Clock:     env.OSClock{},
			Failovers: func() []admin.Failover { return nil },
			Log:       slog.New(slog.DiscardHandler),
		},
	)
	m.RecordRun(meter.Run{Session: "open", Kind: meter.Alarm, Method: "remind ada", Known: true})
	j.Start()
	m.RecordRun(meter.Run{Session: "open", Kind: meter.Alarm, Method: "remind bob", Known: true})
	m.RecordCutOff(meter.CutOff{Session: "open", Method: meter.Method{Kind: "alarm", Name: "remind eve"}, Why: meter.Shutdown})
	rig.Must(t, j.Erase(1, func(string) bool { return true }))
	j.Close(Stop{})
	for path, others := range map[string]int{j.load.path: 2, j.events.path: 1} {
		content, err := os.ReadFile(path)
		rig.Must(t, err)
		if strings.Contains(string(content), "remind") || strings.Count(string(content), "alarm "+meter.Other) != others {
			t.Errorf("%s has %s", path, content)
		}
	}
}

func TestForgetSessions(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	j := New(Config{Dir: dir, Log: slog.New(slog.DiscardHandler)})
	rig.Must(
		t,
		j.load.append(now, interval{Load: meter.Load{Sessions: map[string]meter.SessionLoad{"ended": {Calls: 1}, "open": {Calls: 2}}}}),
	)
	rig.Must(t, os.Rename(j.load.path, j.load.olderPath()))
	rig.Must(t, j.events.append(now, event{Disruptions: &meter.Disruptions{
		CutOffs: []meter.CutOff{{Session: "ended", Identity: "ended user"}, {Session: "open"}},
		Pauses:  []meter.Pause{{Session: "ended"}},
	}}))
	rig.Must(t, j.Erase(1, func(id string) bool { return id == "open" }))
	rig.Must(t, j.Erase(1, func(string) bool { return false })) // as after a restart
	for _, path := range []string{j.load.olderPath(), j.events.path} {
		content, err := os.ReadFile(path)
		rig.Must(t, err)
		if strings.Contains(string(content), "ended") || !strings.Contains(string(content), `"open"`) {
			t.Errorf("%s has %s", path, content)
		}
	}
	if at, _, err := j.load.last(); err != nil || at.UnixMicro() != now.UnixMicro() {
		t.Errorf("the last record is of %v (%v)", at, err)
	}
}
