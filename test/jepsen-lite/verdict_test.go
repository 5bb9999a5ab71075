package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

func TestVerdict(t *testing.T) {
	late := []check.Violation{{Check: check.Undecided, Session: "a"}}
	bad := []check.Violation{
		{
			Check:   check.SessionLost,
			Session: "a",
		},
		{Check: "two owners", Session: "b"},
		{Check: "overlap", Session: "b"},
		{Check: "lost", Session: "c"},
	}
	for _, tc := range []struct {
		report report
		want   verdict
		code   int
	}{
		{report{}, verdict{Result: passed}, 0},
		{report{Undecided: late}, verdict{Result: undecided}, 6},
		{
			report{Undecided: late, Violations: bad, KeyCounts: check.Counts{Duplicated: 3}},
			verdict{Result: violated, SessionsLost: 1, OwnedTwice: 1, WritesLost: 1, WritesDoubled: 3}, 5,
		},
	} {
		r := tc.report
		r.Verdict = judgeFindings(r)
		if r.Verdict != tc.want || exitCodes[r.Verdict.Result] != tc.code {
			t.Errorf("got %+v, want %+v with exit code %d", r.Verdict, tc.want, tc.code)
		}
		var out bytes.Buffer
		print(&out, r)
		text := strings.Join(strings.Fields(out.String()), " ")
		end := fmt.Sprintf("partitions 0 sessions lost %d sessions owned twice %d writes lost or doubled %d longest wait %s",
			tc.want.SessionsLost, tc.want.OwnedTwice, tc.want.WritesLost+tc.want.WritesDoubled, tc.want.formatWait())
		if !strings.HasSuffix(text, end) || strings.Contains(text, "VIOLATION") != (tc.code == 5) ||
			strings.Contains(text, "UNDECIDED") != (tc.code == 6) {
			t.Errorf("the report reads:\n%s", &out)
		}
	}
}

func TestClassify(t *testing.T) {
	wrong := errors.New("a coin is doubled")
	for _, tc := range []struct {
		err  error
		want string
	}{
		{fmt.Errorf("account 1: %w", baton.ErrDeadlineExceeded), check.Undecided},
		{errors.Join(context.DeadlineExceeded, baton.ErrUnavailable), check.Undecided},
		{fmt.Errorf("audit: %w", errors.Join(context.DeadlineExceeded, wrong)), "bank"},
		{fmt.Errorf("%w from n1: %w", admin.ErrNoAnswer, baton.ErrUnavailable), check.Undecided},
		{baton.ErrBadSecret, "bank"},
		{fmt.Errorf("account 1: %w", baton.ErrSessionExpired), check.SessionLost},
	} {
		if got := classify("bank", tc.err); got != tc.want {
			t.Errorf("%v is %q, want %q", tc.err, got, tc.want)
		}
	}
}

// TestMissingAlarmIsLostOnlyIfOvertaken: an alarm that may only be late leaves the run undecided.
func TestMissingAlarmIsLostOnlyIfOvertaken(t *testing.T) {
	alarm := func(name string) history.Op { return history.Op{Kind: history.Alarm, Arg: name, Outcome: history.OK} }
	for runs, want := range map[string]string{"first last": "", "last": "lost", "": check.Undecided} {
		synctest.Test(t, func(t *testing.T) {
			ran := map[string][]time.Duration{}
			l := alarmLedger{ops: []history.Op{alarm("first")}}
			l.read = func(context.Context) (map[string][]time.Duration, error) { return ran, nil }
			l.set = func() history.Op {
				for name := range strings.FieldsSeq(runs) {
					ran[name] = []time.Duration{0}
				}
				return alarm("last")
			}
			counts, bad, err := l.settle(t.Context())
			got := ""
			for _, v := range bad {
				got += v.Check
			}
			if err != nil || got != want || (counts.Lost > 0) != (want == "lost") {
				t.Errorf("if %q run: %+v, %v, %v", runs, counts, bad, err)
			}
		})
	}
}

func TestLongestWait(t *testing.T) {
	writes := []history.Op{{Call: 0, Return: 50}, {Call: 45, Return: 65}, {Call: 100, Return: 200}}
	if got := longestWait(writes, 40, 70); got != 20 {
		t.Errorf("got %v", got)
	}
}

func TestUnreadSessionsAreNotChecked(t *testing.T) {
	figures := verdict{Unchecked: true, OwnedTwice: 2}.Figures()
	if lost, twice := figures[1].Value, figures[2].Value; lost != "not checked" || twice != "at least 2" {
		t.Errorf("the verdict reads %v", figures)
	}
}

func TestBusyMachineExcusesOnlyDeadlines(t *testing.T) {
	for _, tc := range []struct {
		check      string
		delay, ago time.Duration
		want       result
	}{
		{"no service", delayMax, 0, violated},
		{"no service", 2 * delayMax, 0, undecided},
		{"no service", 2 * delayMax, 2 * serviceLimit, violated},
		{"two owners", time.Minute, 0, violated},
	} {
		synctest.Test(t, func(t *testing.T) {
			run := &torture{endEarly: func() {}}
			run.delay.record(tc.delay)
			time.Sleep(tc.ago)
			run.complain(check.Violation{Check: tc.check})
			got := judgeFindings(report{Violations: run.violations, Undecided: run.undecided}).Result
			if got != tc.want || run.hasEnded != (got == undecided) {
				t.Errorf("%+v: the run is %s; it has ended early: %t", tc, got, run.hasEnded)
			}
		})
	}
}

func TestOnlyALastingDelayIsStarvation(t *testing.T) {
	for delay, want := range map[time.Duration]bool{time.Millisecond: false, 2 * starvedDelay: true} {
		var m delayMeter
		m.record(5 * time.Second)
		for m.mean == 0 {
			m.record(delay)
		}
		if m.isStarved() != want {
			t.Errorf("after one stall and delays of %v, the mean is %v", delay, m.mean)
		}
	}
}
