package archive

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// manifestFor returns the manifest of some words of filesOf. The time of entries is that of the archive.
func manifestFor(words string) *wire.ArchiveManifest {
	nowUS := second(1000).UnixMicro()
	return groupFiles(filesOf(original, "first", words))[0].DescribeFiles(nowUS, uint64(nowUS))
}

func TestInspect(t *testing.T) {
	const uploaded = "10 30 70 11-20 21-30 31-40 61-70 71-80" // the cell has given up the entries from 41 to 60
	for _, c := range []struct {
		name, missing, cut string
		expired            int
		want               string
	}{
		{name: "nothing", want: ""},
		{name: "the oldest base", missing: "10", want: "lost 10-30"},
		{name: "an inner base", missing: "30", want: ""},
		{name: "an old segment", missing: "11-20", want: "lost 10-30"},
		{name: "the segment before a gap", cut: "31-40", want: "lost 30-40"},
		{name: "the newest segment", cut: "71-80", want: "lost 70-80, needs a base, unprotected"},
		{name: "the newest base", cut: "70", want: "lost 70-80, needs a base, unprotected"},
		{name: "all", missing: uploaded, want: "lost 10-40, lost 70-80, needs a base, unprotected"},
		{name: "retention", expired: 69, want: "pruned 30"},
		{name: "a loss that has expired", missing: "11-20", expired: 69, want: "pruned 30"},
		{name: "retention without the base to keep", missing: "30", expired: 69, want: "pruned 10"},
	} {
		var files []File
		for _, f := range filesOf(original, "first", uploaded) {
			if wordsOf(f) == c.cut {
				f.Bytes = 7
				if !f.IsBase() {
					f.WrittenBytes = 1
				}
			}
			if !slices.Contains(strings.Fields(c.missing), wordsOf(f)) {
				files = append(files, f)
			}
		}
		chain := append(groupFiles(files), &Chain{})[0]
		chain.SetManifest(manifestFor(uploaded))
		var expiredUS uint64
		if c.expired != 0 {
			expiredUS = uint64(second(c.expired).UnixMicro())
		}
		if got := describeInspection(chain.Inspect(expiredUS)); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func describeInspection(found *wire.ArchiveInspection) string {
	var parts []string
	for _, loss := range found.Losses {
		parts = append(parts, fmt.Sprintf("lost %d-%d", loss.FromIndex, loss.ToIndex))
	}
	if found.NeedsBase {
		parts = append(parts, "needs a base")
	}
	if found.UnprotectedUnixUs != 0 {
		parts = append(parts, "unprotected")
	}
	if found.Pruned != 0 {
		parts = append(parts, fmt.Sprint("pruned ", found.Pruned))
	}
	return strings.Join(parts, ", ")
}

// TestManifestStaysSmall: however many bases and gaps there are, the manifest is bounded. Without gaps it forgets no moment.
func TestManifestStaysSmall(t *testing.T) {
	for _, gap := range []uint64{0, 5} {
		m := &wire.ArchiveManifest{}
		for index := uint64(10); index <= 10_000; index += 10 {
			m.AddRun(&wire.ArchivedFile{First: index - 9 + gap, Last: index})
			m.AddBase(&wire.ArchivedFile{Last: index, EntryTimeUs: index})
		}
		spans := Restorable(m)
		if len(m.Bases) > wire.ManifestBasesMax || len(m.Runs) > wire.ManifestBasesMax+1 || spans[len(spans)-1].ToIndex != 10_000 {
			t.Errorf("with gaps of %d: %v", gap, m)
		}
		if gap == 0 && (len(spans) != 1 || spans[0].FromIndex != 10) {
			t.Errorf("the manifest has the spans %v", spans)
		}
	}
}

func TestNewestStateNeedsTheRecordedEnd(t *testing.T) {
	chains := groupFiles(filesOf(original, "first", "10 11-20"))
	chains[0].SetManifest(manifestFor("10 11-20 21-30"))
	if got := describePlan(Clusters(chains)[0].PlanAll(Moment{})); got != "snapshot_bad" {
		t.Errorf("without the last segment, the newest state is %s", got)
	}
}

func TestTargetBelongsToOneLineage(t *testing.T) {
	for name, want := range map[string]string{
		"baton-notes":                                  "0 <nil>",
		LineageOf(restored).MarkName():                 "2 <nil>",
		filesOf(restored, "first", "10")[0].Name():     "1 <nil>",
		LineageOf(unrelated).MarkName():                "its own directory",
		filesOf(unrelated, "first", "11-20")[0].Name(): "its own directory",
	} {
		dir := backup.Folder(t.TempDir())
		rig.Must(t, dir.Put(t.Context(), name, strings.NewReader("x")))
		if got := fmt.Sprintln(LineageOf(original).FindUsage(t.Context(), dir)); !strings.Contains(got, want) {
			t.Errorf("with the file %s: %s", name, got)
		}
	}
}
