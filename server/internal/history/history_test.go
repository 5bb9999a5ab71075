package history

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
	"github.com/baton-cluster/baton/cluster"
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

func startHistory(dir, version string, failovers *[]admin.Failover) *History {
	h := New(Config{
		Dir: dir, Name: "n1", Version: version, Meter: meter.New(), Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
		Failovers: func() []admin.Failover { return *failovers },
		Vacancies: func() []cluster.Vacancy { return nil },
	})
	h.Start()
	return h
}

func reportOf(t *testing.T, since time.Duration, histories ...*History) admin.Report {
	var excerpts []excerpt
	for _, h := range histories {
		e, err := h.readExcerpt(excerptRequest{Since: since, Events: true})
		rig.Must(t, err)
		excerpts = append(excerpts, e)
	}
	return mergeReport(excerpts)
}

func TestHistoryOutlivesProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, none := t.TempDir(), new([]admin.Failover)
		run := meter.Run{Session: "s", Method: "add", Known: true}
		h := startHistory(dir, "v1", none)
		h.cfg.Meter.RecordRun(run)
		h.Close(Stop{})
		time.Sleep(time.Hour)

		h = startHistory(dir, "v2", none)
		h.cfg.Meter.RecordRun(run)
		h.cfg.Meter.RecordCutOff(meter.CutOff{Session: "s", Why: meter.Shutdown})
		h.Close(Stop{})
		startHistory(dir, "v3", none) // crashes
		h = startHistory(dir, "v3", none)
		h.cfg.Meter.RecordRun(run)

		r := reportOf(t, 2*time.Hour, h)
		var stops []string
		for _, restart := range r.Restarts {
			stops = append(stops, restart.FromVersion+" "+restart.Stop)
		}
		if !slices.Equal(stops, []string{" none", "v1 clean", "v2 forced", "v3 crash"}) || r.Calls != 3 || r.CutOffTotal != 1 ||
			len(r.CutOff) != 1 {
			t.Errorf("%+v", r)
		}
		if r := reportOf(t, time.Minute, h); len(r.Restarts) != 3 || r.Calls != 2 {
			t.Errorf("the last minute: %+v", r)
		}
	})
}

func TestFailoverOfTwoLeadersIsReportedOnce(t *testing.T) {
	lost := time.Now()
	first := []admin.Failover{{Incarnation: 6}, {Incarnation: 7, LostAt: lost, AssignedAt: lost.Add(time.Second), Sessions: 1}}
	second := []admin.Failover{{Incarnation: 7, LostAt: lost.Add(3 * time.Second), AssignedAt: lost.Add(3 * time.Second), Sessions: 4}}
	a, b := startHistory(t.TempDir(), "v1", &first), startHistory(t.TempDir(), "v1", &second)
	reportOf(t, time.Hour, a)
	first[1].Sessions = 2
	f := reportOf(t, time.Hour, a, b).Failovers
	if len(f) != 1 || f[0].Sessions != 6 || f[0].TookUS != 3e6 || a.Stats().Failovers.Count() != 1 {
		t.Errorf("%+v", f)
	}
}

func TestFailedWritesAreCounted(t *testing.T) {
	if h := startHistory(filepath.Join(t.TempDir(), "missing"), "v1", new([]admin.Failover)); h.Stats().Failures == 0 {
		t.Error("no failure")
	}
}

// TestForgetSessions: the files keep the ids and users of open sessions only.
// TestForgetAlarmNames: no name of an alarm stays in the files or reaches them later, and the runs still count.
func TestForgetAlarmNames(t *testing.T) {
	m := meter.New()
	h := New(
		Config{
			Dir:       t.TempDir(),
			Meter:     m,
			Clock:     env.OSClock{},
			Failovers: func() []admin.Failover { return nil },
			Vacancies: func() []cluster.Vacancy { return nil },
			Log:       slog.New(slog.DiscardHandler),
		},
	)
	m.RecordRun(meter.Run{Session: "open", Kind: meter.Alarm, Method: "remind ada", Known: true})
	h.Start()
	m.RecordRun(meter.Run{Session: "open", Kind: meter.Alarm, Method: "remind bob", Known: true})
	m.RecordCutOff(meter.CutOff{Session: "open", Method: meter.Method{Kind: "alarm", Name: "remind eve"}, Why: meter.Shutdown})
	rig.Must(t, h.Erase(1, func(string) bool { return true }))
	h.Close(Stop{})
	for path, others := range map[string]int{h.load.path: 2, h.events.path: 1} {
		content, err := os.ReadFile(path)
		rig.Must(t, err)
		if strings.Contains(string(content), "remind") || strings.Count(string(content), "alarm "+meter.Other) != others {
			t.Errorf("%s has %s", path, content)
		}
	}
}

func TestForgetSessions(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	h := New(Config{Dir: dir, Log: slog.New(slog.DiscardHandler)})
	rig.Must(
		t,
		h.load.append(now, interval{Load: meter.Load{Sessions: map[string]meter.SessionLoad{"ended": {Calls: 1}, "open": {Calls: 2}}}}),
	)
	rig.Must(t, os.Rename(h.load.path, h.load.olderPath()))
	rig.Must(t, h.events.append(now, event{Disruptions: &meter.Disruptions{
		CutOffs: []meter.CutOff{{Session: "ended", Identity: "ended user"}, {Session: "open"}},
		Pauses:  []meter.Pause{{Session: "ended"}},
	}}))
	rig.Must(t, h.Erase(1, func(id string) bool { return id == "open" }))
	rig.Must(t, h.Erase(1, func(string) bool { return false })) // as after a restart
	for _, path := range []string{h.load.olderPath(), h.events.path} {
		content, err := os.ReadFile(path)
		rig.Must(t, err)
		if strings.Contains(string(content), "ended") || !strings.Contains(string(content), `"open"`) {
			t.Errorf("%s has %s", path, content)
		}
	}
	if at, _, err := h.load.last(); err != nil || at.UnixMicro() != now.UnixMicro() {
		t.Errorf("the last record is of %v (%v)", at, err)
	}
}
