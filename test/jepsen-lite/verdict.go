package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/test/jepsen-lite/check"
	"github.com/baton-cluster/baton/test/jepsen-lite/history"
	"github.com/baton-cluster/baton/test/jepsen-lite/nemesis"
)

// result is how a run has ended.
type result string

const (
	passed    result = "passed"
	undecided result = "undecided" // no check has failed, but some have run out of time
	violated  result = "violated"
)

var exitCodes = map[result]int{passed: exitOK, undecided: exitUndecided, violated: exitViolation}

// verdict has the figures with which a report ends.
type verdict struct {
	Result        result `json:"result"`
	Partitions    int    `json:"partitions"`
	SessionsLost  int    `json:"sessions_lost"`
	OwnedTwice    int    `json:"sessions_owned_twice"`
	WritesLost    int    `json:"writes_lost"`
	WritesDoubled int    `json:"writes_doubled"`
	// Unchecked is set if some sessions could not be read in the end, so that the four figures above are lower bounds.
	Unchecked bool `json:"unchecked"`
	// LongestWaitMS is the longest wait of a Go client for a write, also while no majority worked.
	LongestWaitMS int64 `json:"longest_wait_ms"`
	// Demands counts the faults of a minority during which all sessions had to take a write.
	Demands int `json:"service_demands"`
	// MinorityWaitMS is the longest wait for a write during those faults, and MinorityFault the fault of that wait.
	MinorityWaitMS int64        `json:"minority_wait_ms"`
	MinorityFault  nemesis.Kind `json:"minority_fault,omitempty"`
}

// sumUp returns the verdict on a report whose other fields are set. t.mu is held.
func (t *torture) sumUp(r report, ops []history.Op) verdict {
	v := judgeFindings(r)
	v.Unchecked = !t.hasReadAll
	for _, s := range t.spans {
		if s.Kind.IsPartition() {
			v.Partitions++
		}
	}
	writes := t.load.writesOf(ops)
	v.Demands = len(t.demands)
	for _, d := range t.demands {
		if wait := max(d.wait, longestWait(writes, d.from, d.to)).Milliseconds(); wait >= v.MinorityWaitMS {
			v.MinorityWaitMS, v.MinorityFault = wait, d.fault
		}
	}
	v.LongestWaitMS = max(v.MinorityWaitMS, longestWait(writes, 0, math.MaxInt64).Milliseconds())
	return v
}

// judgeFindings returns the part of the verdict that follows from a report's violations and ledgers.
func judgeFindings(r report) verdict {
	ledgers := r.Counts
	ledgers.Add(r.KeyCounts)
	if r.HTTP != nil {
		ledgers.Add(r.HTTP.Counts)
	}
	v := verdict{
		Result:       passed,
		SessionsLost: countSessions(r.Violations, check.SessionLost),
		OwnedTwice:   countSessions(r.Violations, "two owners", "overlap", "stale owner", "lease"),
		// Some checks find that a session lacks writes, but not how many.
		WritesLost:    max(ledgers.Lost, countSessions(r.Violations, "lost")),
		WritesDoubled: max(ledgers.Duplicated, countSessions(r.Violations, "duplicated")),
	}
	switch {
	case len(r.Violations) > 0:
		v.Result = violated
	case len(r.Undecided) > 0:
		v.Result = undecided
	}
	return v
}

// countSessions returns how many sessions have failed one of the checks.
func countSessions(violations []check.Violation, checks ...string) int {
	sessions := map[string]bool{}
	for _, v := range violations {
		if slices.Contains(checks, v.Check) {
			sessions[v.Session] = true
		}
	}
	return len(sessions)
}

// figure is one line of a verdict.
type figure struct{ Name, Value string }

// Figures returns the verdict's lines, for the terminal and for the page.
func (v verdict) Figures() []figure {
	return []figure{
		{"partitions", fmt.Sprint(v.Partitions)},
		{"sessions lost", v.formatCount(v.SessionsLost)},
		{"sessions owned twice", v.formatCount(v.OwnedTwice)},
		{"writes lost or doubled", v.formatCount(v.WritesLost + v.WritesDoubled)},
		{"longest wait", v.formatWait()},
	}
}

func (v verdict) formatCount(n int) string {
	switch {
	case !v.Unchecked:
		return fmt.Sprint(n)
	case n == 0:
		return "not checked"
	}
	return fmt.Sprint("at least ", n)
}

// exceedsBound reports whether a write has waited longer than P11 allows.
func (v verdict) exceedsBound() bool { return v.MinorityWaitMS > serviceTime.Milliseconds() }

func (v verdict) formatWait() string {
	if v.Demands == 0 {
		return "not checked: only the fault of a minority has a bound"
	}
	return fmt.Sprintf("%d ms, in the fault %s (documented: %d ms; the run fails at %d ms)",
		v.MinorityWaitMS, v.MinorityFault, serviceTime.Milliseconds(), serviceLimit.Milliseconds())
}

// Conclusion returns the result in one sentence.
func (r report) Conclusion() string {
	switch r.Verdict.Result {
	case violated:
		return fmt.Sprintf("FAILED: violations: %d", len(r.Violations))
	case undecided:
		if r.TooBusy != "" {
			return "UNDECIDED: " + r.TooBusy
		}
		return fmt.Sprintf("UNDECIDED: no violation was found, but checks ran out of time: %d", len(r.Undecided))
	}
	return fmt.Sprintf("OK: no violation in %d faults", len(r.Spans))
}

// deadlineChecks fail if something does not happen in time. A busy machine can cause that. All other checks are about
// safety, and their violations count on any machine.
var deadlineChecks = []string{check.Undecided, "no service", "no shedding", "false alarm", "not expired", "stalled alarm", "app", "growth"}

// classify returns the name under which to report that a check has failed with err.
func classify(name string, err error) string {
	switch {
	case isGone(err):
		return check.SessionLost
	case isOutOfTime(err):
		return check.Undecided
	}
	return name
}

// isOutOfTime reports whether err says only that a response did not come in time. Of joined errors, all must say so.
func isOutOfTime(err error) bool {
	switch e := err.(type) {
	case *baton.Error:
		return e.Code == baton.CodeDeadlineExceeded || e.Code == baton.CodeUnavailable
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(e.Unwrap(), func(err error) bool { return !isOutOfTime(err) })
	case interface{ Unwrap() error }:
		return isOutOfTime(e.Unwrap())
	}
	return errors.Is(err, admin.ErrNoAnswer) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) ||
		errors.Is(err, os.ErrDeadlineExceeded)
}
