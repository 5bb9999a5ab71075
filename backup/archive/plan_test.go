package archive

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
)

var (
	original  = strings.Repeat("aa", wire.IDBytes)
	restored  = strings.Repeat("aa", wire.IDBytes-1) + "bb"
	unrelated = strings.Repeat("cc", wire.IDBytes)
)

func second(n int) time.Time { return time.Unix(1_000_000+int64(n), 0).UTC() }

// filesOf parses words such as "10" for a base, and "11-20" for a segment, each with an optional ":SUM". The entry n is
// from second n. The files pass through their names.
func filesOf(cluster, cell, words string) (files []File) {
	for word := range strings.FieldsSeq(words) {
		f := File{Chain: ChainID{cluster, cell, "0"}, HasSum: true}
		indexes, sum, _ := strings.Cut(word, ":")
		var signed int64
		_, _ = fmt.Sscan(sum, &signed)
		if n, _ := fmt.Sscanf(indexes, "%d-%d", &f.First, &f.Last); n == 1 {
			f.First, f.Last = 0, f.First
		}
		f.Time, f.Sum = second(int(f.Last)), uint64(signed)
		if f, ok := ParseName(f.Name()); ok {
			f.Bytes = 1
			files = append(files, f)
		}
	}
	return files
}

func wordsOf(files ...File) string {
	var words []string
	for _, f := range files {
		words = append(words, strings.TrimPrefix(fmt.Sprintf("%d-%d", f.First, f.Last), "0-"))
	}
	return strings.Join(words, " ")
}

// describePlan returns the files and the end of each cut, or the error's code.
func describePlan(p Plan, err error) string {
	if err != nil {
		return wire.CodeOf(err).Label()
	}
	var cuts []string
	for _, c := range p.Cuts {
		until := fmt.Sprint("index ", c.Until.Index)
		if c.Until.Index == 0 {
			until = fmt.Sprint("second ", c.Until.Time.Sub(second(0)).Seconds())
		}
		cuts = append(cuts, wordsOf(append([]File{c.Base}, c.Segments...)...)+" to "+until)
	}
	if p.IsEarlier {
		cuts = append(cuts, "earlier")
	}
	return strings.Join(cuts, "; ")
}

func TestPlan(t *testing.T) {
	at := func(n int) Moment { return Moment{Time: second(n)} }
	const whole, withGap = "10 25 1-20 21-30 21-35 36-40", "10 50 11-20 46-60"
	for _, c := range []struct {
		name, first, b string
		at             Moment
		want           string
	}{
		{"the end", whole, "", Moment{}, "25 21-30 21-35 36-40 to index 40"},
		{"a time before the second base", whole, "", at(22), "10 1-20 21-30 to second 22"},
		{"an index", whole, "", Moment{Index: 33}, "25 21-30 21-35 to index 33"},
		{"a base", whole, "", Moment{Index: 25}, "25 to index 25"},
		{"too early", whole, "", at(9), "bad_request"},
		{"too late", whole, "", at(41), "bad_request"},
		{"an index that is too late", whole, "", Moment{Index: 41}, "bad_request"},
		{"before a gap", withGap, "", at(20), "10 11-20 to index 20"},
		{"in a gap", withGap, "", at(47), "bad_request"},
		{"after a gap", withGap, "", Moment{}, "50 46-60 to index 60"},
		{"a missing entry", "10 11-20 22-30", "", Moment{}, "snapshot_bad"},
		{"before a missing entry", "10 11-20 22-30", "", at(15), "10 11-20 to second 15"},
		{"an idle cell", "10:1 11-90:1", "12:-1 13-20:-1", Moment{}, "10 11-90 to index 90; 12 13-20 to index 20"},
		{"a gap of one cell", "10:1 11-90:1", "12:-1 13-20:-1 60:-1", at(50), "bad_request"},
		{"an index of two cells", "10:1", "10:-1", Moment{Index: 10}, "bad_request"},
		{"a handoff", "10:1 11-20:1 21-30:2", "10:-1 11-21:-1 22-31:-2", at(25), "10 11-20 to index 20; 10 11-21 to index 21; earlier"},
		{"a handoff of which one end is lost", "10:1 11-20:1 21-30:2", "10:-1 11-21:-1", Moment{}, "10 11-20 to index 20; 10 11-21 to index 21; earlier"},
		{"before a cell is added", "10 11-20 21-30:1", "25:-1", at(15), "10 11-20 to second 15"},
		{"a removed cell", "10:1 11-20:1 21-30 31-40", "10:-1 11-25:5", Moment{}, "10 11-20 21-30 31-40 to index 40"},
		{"before the oldest base of one cell", "10:1 11-30:1", "25:-1", at(15), "bad_request"},
		{"a cell without files", "10:1 11-20:1", "", Moment{}, "snapshot_bad"},
	} {
		cluster := Clusters(groupFiles(slices.Concat(filesOf(original, "first", c.first), filesOf(original, "b", c.b))))[0]
		plan, err := cluster.PlanAll(c.at)
		if got := describePlan(plan, err); got != c.want {
			t.Errorf("%s: %s (%v), want %s", c.name, got, err, c.want)
		}
		if err == nil && c.at.Index == 0 { // each cell is restored by its own command
			if again, _ := cluster.PlanAll(Moment{Time: plan.Time}); !strings.HasPrefix(c.want, describePlan(again, nil)) {
				t.Errorf("%s: the plan's own time gives %s", c.name, describePlan(again, nil))
			}
		}
	}
}

func TestPlanNamesCellsThatEndEarly(t *testing.T) {
	cluster := Clusters(groupFiles(slices.Concat(filesOf(original, "first", "10:1 11-90:1"), filesOf(original, "b", "12:-1 13-20:-1"))))[0]
	for at, want := range map[int][]EarlyEnd{15: nil, 20: nil, 21: {{"b", second(20)}}} {
		all, _ := cluster.PlanAll(Moment{Time: second(at)})
		one, _ := cluster.PlanCell("b", Moment{Time: second(at)})
		if fmt.Sprint(all.EarlyEnds) != fmt.Sprint(want) || fmt.Sprint(one.EarlyEnds) != fmt.Sprint(want) {
			t.Errorf("at second %d: %v and %v, want %v", at, all.EarlyEnds, one.EarlyEnds, want)
		}
	}
}

func TestMissingCellIsNoHandoff(t *testing.T) {
	for _, c := range []struct {
		name, first, b string
		isWhole        bool
	}{
		{"no file of the only other cell", "10 11-20 21-30:1", "", false},
		{"no file of a third cell", "10:1 11-20:1 21-30:2 31-40:2 41-50:2", "10:-1 11-50:-1", false},
		{"the last segment of a handoff is lost", "10:1 11-20:1 21-30:2", "10:-1 11-21:-1", true},
		{"handoffs go on", "10:1 11-20:1 21-30:2 31-40:3 41-50:4", "10:-1 11-21:-1 22-31:-5 32-41:-6", true},
	} {
		cluster := Clusters(groupFiles(slices.Concat(filesOf(original, "first", c.first), filesOf(original, "b", c.b))))[0]
		plan, err := cluster.PlanAll(Moment{})
		if err != nil || !plan.IsEarlier || (plan.CheckWhole() == nil) != c.isWhole {
			t.Errorf("%s: %s, %v", c.name, describePlan(plan, err), plan.CheckWhole())
		}
		if named, err := cluster.PlanAll(Moment{Time: plan.Time}); err != nil || named.CheckWhole() != nil {
			t.Errorf("%s: the earlier moment is refused too: %v, %v", c.name, err, named.CheckWhole())
		}
	}
}

func TestChoose(t *testing.T) {
	for _, c := range []struct {
		name, other, files string
		choice             Choice
		want               string
	}{
		{"a successor or a drill", restored, "50 51-60", Choice{}, ""},
		{"a drill beside the running cluster", restored, "20 21-60", Choice{Preferred: original}, original},
		{"a cluster that was founded after a disaster", unrelated, "50", Choice{}, ""},
		{"a named cluster", unrelated, "50", Choice{Required: original, Preferred: unrelated}, original},
		{"a cluster without a base", restored, "51-60", Choice{}, original},
	} {
		files := slices.Concat(filesOf(original, "first", "10 11-30"), filesOf(c.other, "first", c.files))
		chosen, err := Choose(Clusters(groupFiles(files)), c.choice)
		if (err != nil) != (c.want == "") || err == nil && chosen.ID != c.want {
			t.Errorf("%s: %+v, %v", c.name, chosen, err)
		}
	}
}

// TestChooseAmongChains: cell b was restored into its cluster, on a machine whose clock is behind.
func TestChooseAmongChains(t *testing.T) {
	dead, live := filesOf(original, "b", "20 21-30"), filesOf(original, "b", "5 6-9")
	for i := range live {
		live[i].Chain.Log = "1"
	}
	clusters := Clusters(groupFiles(slices.Concat(filesOf(original, "first", "10 11-30"), dead, live)))
	deadName, liveName := []string{dead[0].Chain.String()}, []string{live[0].Chain.String()}
	for _, c := range []struct {
		choice Choice
		want   string
	}{
		{Choice{}, "bad_request"},
		{Choice{RequiredChains: []string{"a typo"}, PreferredChains: liveName}, "bad_request"},
		{Choice{PreferredChains: liveName}, "5 6-9 to index 9"},
		{Choice{RequiredChains: deadName, PreferredChains: liveName}, "20 21-30 to index 30"},
	} {
		var plan Plan
		chosen, err := Choose(clusters, c.choice)
		if err == nil {
			plan, err = chosen.PlanCell("b", Moment{})
		}
		if got := describePlan(plan, err); got != c.want {
			t.Errorf("%+v: %s, want %s", c.choice, got, c.want)
		}
	}
	if _, err := Choose(clusters, Choice{Cell: "first"}); err != nil {
		t.Errorf("for another cell: %v", err)
	}
}

// TestRetentionKeepsTheWindow: whenever the deletions stop, each base that is left leads to the end.
func TestRetentionKeepsTheWindow(t *testing.T) {
	all := filesOf(original, "first", "10 25 45 1-10 11-20 21-30 31-40 41-50")
	for kept, want := range map[uint64]string{10: "1-10", 25: "10 1-10 11-20", 45: "10 25 1-10 11-20 21-30 31-40"} {
		files := slices.Clone(all)
		chain := groupFiles(files)[0]
		expired := chain.Before(kept)
		if got := wordsOf(expired...); got != want {
			t.Errorf("before the base %d, the expired files are %s, want %s", kept, got, want)
		}
		for _, gone := range expired {
			files = slices.DeleteFunc(files, func(f File) bool { return f == gone })
			if list := groupFiles(files)[0].Intervals(); len(list) != 1 || list[0].End().Last != 50 ||
				list[0].Start().Last > kept {
				t.Errorf("before the base %d, the files %s are left", kept, wordsOf(files...))
			}
		}
	}
}

// TestTimesThatGoBack: the clocks were ahead for a while, and the next manifest has begun at the correct time.
func TestTimesThatGoBack(t *testing.T) {
	files := filesOf(original, "first", "10 11-20 21-30 31-40 41-50 51-60")
	files[2].Time = second(3630)
	files[3].Time = second(3640)
	cluster := Clusters(groupFiles(files))[0]
	for at, want := range map[Moment]string{
		{Time: second(15)}: "10 11-20 to second 15",
		{Time: second(25)}: "bad_request",
		{Time: second(55)}: "bad_request",
		{}:                 "10 11-20 21-30 31-40 41-50 51-60 to index 60",
	} {
		if got := describePlan(cluster.PlanAll(at)); got != want {
			t.Errorf("%v: %s, want %s", at, got, want)
		}
	}
}
