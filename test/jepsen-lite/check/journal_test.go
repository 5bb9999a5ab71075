package check

import (
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/jepsen-lite/history"
)

func joinChecks(violations []Violation) string {
	var names []string
	for _, v := range violations {
		names = append(names, v.Check)
	}
	return strings.Join(names, ",")
}

func TestJournal(t *testing.T) {
	acked := func(id, state string) JournalOp { return JournalOp{id, history.OK, Summarize(strings.Fields(state))} }
	a, unknownB, failedB := acked("a", "a"), JournalOp{ID: "b", Outcome: history.Unknown}, JournalOp{ID: "b", Outcome: history.Fail}
	for name, c := range map[string]struct {
		ops         []JournalOp
		final, want string
	}{
		"correct":           {[]JournalOp{acked("", ""), a, unknownB, acked("c", "a b c"), acked("", "a b")}, "a b c", ""},
		"without effect":    {[]JournalOp{a, unknownB}, "a", ""},
		"lost":              {[]JournalOp{a, acked("c", "a c")}, "a", "lost"},
		"twice":             {[]JournalOp{a}, "a a", "duplicated"},
		"invented":          {[]JournalOp{a}, "a x", "invented"},
		"failed":            {[]JournalOp{a, failedB}, "a b", "rollback"},
		"read of a failure": {[]JournalOp{failedB, acked("", "b"), a}, "a", "wrong state"},
		"empty reply":       {[]JournalOp{{Outcome: history.OK}}, "", "wrong state"},
	} {
		if got := joinChecks(Journal("s", c.ops, strings.Fields(c.final))); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestEvents(t *testing.T) {
	push := func(n int, id string) Event { return Event{ID: uint64(n), Added: Added{id, n}} }
	a, b, c := push(1, "a"), push(2, "b"), push(3, "c")
	for name, c := range map[string]struct {
		events []Event
		want   string
	}{
		"correct":      {[]Event{a, b, c}, ""},
		"reported gap": {[]Event{{ID: 2, Gap: true, Missed: 2}, c}, ""},
		"wrong gap":    {[]Event{{ID: 2, Gap: true, Missed: 1}, c}, "gap"},
		"silent gap":   {[]Event{a, c}, "gap"},
		"twice":        {[]Event{a, a, b, c}, "duplicated"},
		"other value":  {[]Event{a, push(2, "x"), c}, "invented"},
		"too many":     {[]Event{a, b, c, push(4, "d")}, "invented"},
		"other push":   {[]Event{a, b, {ID: 3}, {ID: 4, Added: c.Added}}, ""},
		"pushed twice": {[]Event{a, {ID: 2, Added: a.Added}}, "order"},
		"not pushed":   {[]Event{a, {ID: 2, Added: c.Added}}, "order"},
		"too few":      {[]Event{a, b}, "lost"},
	} {
		if got := joinChecks(Events("s", c.events, []string{"a", "b", "c"})); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
