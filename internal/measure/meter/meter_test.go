package meter

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

func TestNamesAreBounded(t *testing.T) {
	m := New()
	for i := range 1000 {
		m.RecordRun(Run{Kind: Call, Method: fmt.Sprint("invented", i), Code: wire.Code_UNKNOWN_METHOD})
		m.RecordRun(Run{Kind: Alarm, Method: fmt.Sprint("\xff", i), Known: true})
	}
	m.RecordRun(Run{Kind: Call, Method: "real", Known: true})
	m.RecordRun(Run{Kind: Call, Method: "real", Code: wire.Code_DEADLINE_EXCEEDED}) // no app was connected
	runs, _ := m.Totals()
	for method, want := range map[Method]uint64{{"call", Unknown}: 1000, {"call", "real"}: 2, {"alarm", "?0"}: 1, {"alarm", Other}: 1000 - alarmsMax} {
		if got := runs.Methods[method].Times.Count(); got != want {
			t.Errorf("%v ran %d times, want %d", method, got, want)
		}
	}
	if len(runs.Methods) != 3+alarmsMax {
		t.Errorf("%d methods", len(runs.Methods))
	}
}

// TestHottestSessions hides a session with 1 % of each measure among 100,000 others.
func TestHottestSessions(t *testing.T) {
	m := New()
	for i := range 100_000 {
		m.RecordRun(Run{Session: fmt.Sprint(i), Took: 100, Bytes: 100})
		if i%100 == 0 {
			m.RecordRun(Run{Session: "calls", Took: 1, Bytes: 1})
		}
		if i%10_000 == 0 {
			m.RecordRun(Run{Session: "time", Took: 10_000})
			m.RecordRun(Run{Session: "bytes", Bytes: 10_000})
		}
	}
	runs, _ := m.EndInterval()
	runs.KeepHottest(1)
	for by, want := range map[Measure]string{ByCalls: "calls", ByTime: "time", ByBytes: "bytes"} {
		if got := runs.Hottest(by, 1); got[0] != want {
			t.Errorf("hottest by %s: %v", want, runs.Sessions)
		}
	}
	if n := runs.Sessions["calls"].Calls; n < 900 || n > 1000 {
		t.Errorf("%d of 1000 calls", n)
	}
	if next, _ := m.Interval(); len(next.Sessions)+len(next.Methods) > 0 {
		t.Errorf("the next interval begins with %+v", next)
	}
}

func TestEachRunIsInOneInterval(t *testing.T) {
	m, method := New(), Method{"query", "get"}
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			for range 5000 {
				m.RecordRun(Run{Session: fmt.Sprint(i), Kind: Query, Method: "get", Known: true, Code: wire.Code_HANDLER_ERROR})
			}
		})
	}
	var sum Load
	for i := range 20 {
		if i == 19 {
			wg.Wait()
		}
		m.Totals()
		m.Interval()
		runs, _ := m.EndInterval()
		sum.Add(runs)
	}
	totals, _ := m.Totals()
	for _, got := range []MethodLoad{sum.Methods[method], totals.Methods[method]} {
		if got.Times.Count() != 20_000 || got.Errors["handler_error"] != 20_000 {
			t.Errorf("%+v", got)
		}
	}
}

func TestOneClientCannotHideOthers(t *testing.T) {
	m := New()
	m.RecordPause(Pause{Session: "cart", Identity: "ann", Took: time.Second})
	for i := range 1000 {
		m.RecordPause(Pause{Session: fmt.Sprint(i), Identity: "liar", Took: PauseMax})
		m.RecordCutOff(CutOff{Identity: "liar", Why: TimeLimit})
	}
	m.RecordCutOff(CutOff{Identity: "ann", Why: Shutdown})
	_, d := m.Interval()
	if len(d.Pauses) != 2 || d.Pauses[1].Identity != "ann" {
		t.Errorf("pauses: %+v", d.Pauses)
	}
	if n := len(d.CutOffs); n != 6 || d.CutOffs[n-1].Identity != "ann" || d.CutOffCounts[TimeLimit] != 1000 {
		t.Errorf("cut off: %+v", d)
	}
}

func TestRecordRunDoesNotAllocate(t *testing.T) {
	m := New()
	for _, r := range []Run{{Session: "s", Method: "get", Known: true}, {Session: "s", Method: "invented", Code: wire.Code_UNKNOWN_METHOD}} {
		if n := testing.AllocsPerRun(100, func() { m.RecordRun(r) }); n > 0 {
			t.Errorf("%s: %v allocations", r.Method, n)
		}
	}
}

// BenchmarkRecordRun measures the cost that metrics add to each call and query.
func BenchmarkRecordRun(b *testing.B) {
	for _, n := range []int{1, 64, 100_000} {
		b.Run(fmt.Sprint("sessions=", n), func(b *testing.B) {
			m, sessions := New(), make([]string, n)
			for i := range sessions {
				sessions[i] = fmt.Sprintf("%032x", i)
			}
			b.ReportAllocs()
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				for i := 0; pb.Next(); i++ {
					m.RecordRun(Run{Session: sessions[i%n], Method: "kv.put", Known: true, Took: time.Microsecond, Bytes: 64})
				}
			})
		})
	}
}
