package recorded

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// envRecordNames names the file in which TestRecordedNamesStay records this tree's names; see record.sh.
const envRecordNames = "BATON_RECORD_NAMES"

// removedNames holds the recorded names that are gone on purpose, each with a text by which CHANGELOG.md tells users.
var removedNames = map[string]string{}

// newAccessRules holds the access rules that no release has yet. An older node would drop such a rule, so the cluster refuses
// it until the upgrade is final, and whatever sets it must cope with that.
var newAccessRules []string

// Users' scripts, dashboards and programs, and the nodes of the former release, depend on these names.
func TestRecordedNamesStay(t *testing.T) {
	t.Parallel()
	present := listNames(t)
	if path := os.Getenv(envRecordNames); path != "" {
		rig.Must(t, os.WriteFile(path, []byte(strings.Join(slices.Sorted(maps.Keys(present)), "\n")+"\n"), 0o644))
		return
	}
	recorded, changelog := readRecordedNames(t), readFile(t, "CHANGELOG.md")
	for _, name := range slices.Sorted(maps.Keys(recorded)) {
		if notice := removedNames[name]; !present[name] && (notice == "" || !strings.Contains(changelog, notice)) {
			t.Errorf("%q is gone: keep it, or give the step in CHANGELOG.md and list it in removedNames", name)
		}
	}
}

func TestRecordedAccessRulesAreAllOrDeclared(t *testing.T) {
	recorded := readRecordedNames(t)
	for _, rule := range wire.AccessNames {
		if !recorded["setting "+rule] && !slices.Contains(newAccessRules, rule) {
			t.Errorf("no release knows the access rule %s: see newAccessRules", rule)
		}
	}
}

func readRecordedNames(t *testing.T) names {
	paths, err := filepath.Glob("testdata/*/names.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no release has recorded its names: %v", err)
	}
	recorded := names{}
	for _, path := range paths {
		for line := range strings.Lines(readFile(t, "test/recorded/"+path)) {
			recorded.add(strings.TrimSpace(line))
		}
	}
	return recorded
}
