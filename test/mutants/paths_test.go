package mutants

import (
	"regexp"
	"strings"
	"testing"
)

// TestCaughtOnEveryPath checks that a rule for all callers is missed on each path to which it applies.
func TestCaughtOnEveryPath(t *testing.T) {
	selected, r := selectMutants(t), newRunner(t)
	for _, m := range selected {
		if m.Scenario == "" {
			continue
		}
		t.Run(m.Name, func(t *testing.T) {
			scenario := "TestPaths/" + strings.ReplaceAll(m.Scenario, " ", "_")
			_, out, err := r.Test(m, "test/paths", []string{"BATON_PATHS=1"}, "-test.v", "-test.run", scenario+"$")
			if err != nil {
				t.Fatal(err)
			}
			for client := range strings.FieldsSeq(m.Clients) {
				count := func(verdict string) int {
					return len(regexp.MustCompile("--- "+verdict+": "+scenario+"/"+client+",").FindAllString(string(out), -1))
				}
				if count("PASS") > 0 || count("FAIL") == 0 {
					t.Errorf("with the %s client it survives on %d paths, and is caught on %d", client, count("PASS"), count("FAIL"))
				}
			}
		})
	}
}
