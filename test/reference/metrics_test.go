package reference

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

const metricsPage = pages + "metrics.md"

var (
	declaredMetric = regexp.MustCompile(`newMetricDesc\(\s*"(\w+)"`)
	namedMetric    = regexp.MustCompile("`baton_(\\w+)`")
)

// TestReferenceHasEachMetric checks the metrics that the page explains, and lists the others there.
func TestReferenceHasEachMetric(t *testing.T) {
	files, err := filepath.Glob(root + "server/internal/monitor/*.go")
	rig.Must(t, err)
	var declared []string
	for _, file := range files {
		declared = append(declared, findAll(t, file, declaredMetric)...)
	}
	explained := findAll(t, metricsPage, namedMetric)
	for _, name := range explained {
		if !slices.Contains(declared, name) {
			t.Errorf("%s names baton_%s, which does not exist", metricsPage, name)
		}
	}
	others := slices.DeleteFunc(declared, func(name string) bool { return slices.Contains(explained, name) })
	slices.Sort(others)
	rig.GeneratedPart(t, metricsPage, "metrics", rig.CodeList(others)+".")
}

// findAll returns the first group of each match in a file.
func findAll(t *testing.T, file string, pattern *regexp.Regexp) (found []string) {
	text, err := os.ReadFile(file)
	rig.Must(t, err)
	for _, m := range pattern.FindAllStringSubmatch(string(text), -1) {
		found = append(found, m[1])
	}
	return found
}

func TestReferenceHasEachAlert(t *testing.T) {
	var file struct {
		Groups []struct{ Rules []struct{ Alert, For string } }
	}
	readYAML(t, "deploy/alerts.yaml", &file)
	var delays []string
	alerts := map[string][]string{} // by delay
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			delay := cmp.Or(rule.For, "0s")
			delays, alerts[delay] = append(delays, delay), append(alerts[delay], rule.Alert)
		}
	}
	parse := func(text string) time.Duration {
		d, err := time.ParseDuration(text)
		rig.Must(t, err)
		return d
	}
	slices.SortFunc(delays, func(a, b string) int { return cmp.Compare(parse(a), parse(b)) })
	text := rig.TableHead("fires after", "alerts")
	for _, delay := range slices.Compact(delays) {
		text += rig.TableRow(delay, rig.CodeList(alerts[delay]))
	}
	rig.GeneratedPart(t, metricsPage, "alerts", text)
}
