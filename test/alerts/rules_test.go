// Package alerts shows that each alert of deploy/alerts.yaml fires. A scene brings real nodes into the alert's state, and
// promtool evaluates the rule on the series that the nodes have exported before and in that state.
package alerts

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/baton-cluster/baton/test/rig"
)

type rule struct {
	Alert string
	Expr  string
	For   string `yaml:",omitempty"`
}

func readRules(t *testing.T) map[string]rule {
	var file struct{ Groups []struct{ Rules []rule } }
	text, err := os.ReadFile("../../deploy/alerts.yaml")
	rig.Must(t, err)
	rig.Must(t, yaml.Unmarshal(text, &file))
	rules := map[string]rule{}
	for _, g := range file.Groups {
		for _, r := range g.Rules {
			rules[r.Alert] = r
		}
	}
	return rules
}

// scrape holds the series of all nodes at one moment, with the labels that Prometheus adds.
type scrape struct {
	at     time.Time
	values map[series]float64
}

type series struct{ name, labels string }

var sampleLine = regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? (\S+)$`)

func scrapeAll(t *testing.T, addrs []string) scrape {
	s := scrape{time.Now(), map[series]float64{}}
	for i, addr := range addrs {
		target := fmt.Sprintf(`job="baton",instance="n%d",`, i+1)
		s.values[series{"up", target}] = 0
		resp, err := http.Get("http://" + addr + "/metrics")
		if err != nil {
			continue
		}
		page, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("the scrape of n%d has failed: %v: %s", i+1, err, page)
		}
		s.values[series{"up", target}] = 1
		for _, m := range sampleLine.FindAllStringSubmatch(string(page), -1) {
			value, err := strconv.ParseFloat(m[3], 64)
			rig.Must(t, err)
			if strings.HasSuffix(m[1], "_timestamp_seconds") { // promtool's time begins at 0
				value -= float64(s.at.Unix())
			}
			s.values[series{m[1], target + m[2]}] = value
		}
	}
	return s
}

const (
	// Each of the two states lasts for phaseSteps samples, which is longer than any range, offset or delay of a rule.
	step       = 15 * time.Second
	phaseSteps = 280
)

var counterName = regexp.MustCompile(`_(total|count|sum|bucket)$`)

// stretch returns the series that a rule reads, in promtool's notation: first as they were before, and then as they are
// after. A rule with a delay is about a state that lasts, so its counters go on rising at the rate between the scrapes.
// For other rules they rise once.
func stretch(r rule, before, after scrape) (input []map[string]string) {
	all := maps.Clone(before.values)
	maps.Copy(all, after.values)
	names := regexp.MustCompile(`\w+`).FindAllString(r.Expr, -1)
	for s := range all {
		if !slices.Contains(names, s.name) {
			continue
		}
		first, second := fmt.Sprintf("_x%d", phaseSteps+1), "stale"
		old, existed := before.values[s]
		if existed {
			first = fmt.Sprintf("%fx%d", old, phaseSteps)
		}
		if value, exists := after.values[s]; exists {
			rise := 0.0
			if r.For != "" && counterName.MatchString(s.name) && value > old {
				rise = (value - old) * step.Seconds() / after.at.Sub(before.at).Seconds()
			}
			second = fmt.Sprintf("%f+%fx%d", value, rise, phaseSteps)
		}
		input = append(input, map[string]string{"series": s.name + "{" + s.labels + "}", "values": first + " " + second})
	}
	return input
}

// checkRule returns an error unless promtool finds that the rule fires as expected, at any time up to the end of the
// second state.
func checkRule(t *testing.T, r rule, before, after scrape, fires bool) error {
	type object = map[string]any
	want := []object{}
	if fires {
		want = append(want, object{"labels": "{}", "value": 1})
	}
	end := fmt.Sprintf("%.0fs", (2 * phaseSteps * step).Seconds())
	dir := t.TempDir()
	for name, content := range map[string]object{
		"rules.yaml": {"groups": []object{{"name": "baton", "rules": []rule{r}}}},
		"test.yaml": {"rule_files": []string{"rules.yaml"}, "evaluation_interval": "30s", "tests": []object{{
			"interval":     step.String(),
			"input_series": stretch(r, before, after),
			"promql_expr_test": []object{
				{"expr": `max(max_over_time(ALERTS{alertstate="firing"}[` + end + `]))`, "eval_time": end, "exp_samples": want},
			},
		}}},
	} {
		text, err := yaml.Marshal(content)
		rig.Must(t, err)
		rig.Must(t, os.WriteFile(filepath.Join(dir, name), text, 0o600))
	}
	if out, err := exec.Command("promtool", "test", "rules", filepath.Join(dir, "test.yaml")).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s\nseries: %.3000s", r.Alert, err, out, fmt.Sprint(stretch(r, before, after)))
	}
	return nil
}

// TestEachAlertHasAScene needs neither nodes nor promtool.
func TestEachAlertHasAScene(t *testing.T) {
	var shown []string
	for _, s := range scenes {
		shown = append(shown, strings.Fields(s.alerts)...)
	}
	slices.Sort(shown)
	if shipped := slices.Sorted(maps.Keys(readRules(t))); !slices.Equal(shown, shipped) {
		t.Errorf("the scenes show %v,\nbut the alerts are %v", shown, shipped)
	}
}

// sceneTimeout is long, because some states take the nodes over a minute.
const sceneTimeout = rig.Timeout(3 * time.Minute)

func TestAlertsFire(t *testing.T)             { playScenes(t, false) }
func TestAlertsFireWithTwoCells(t *testing.T) { playScenes(t, true) }

func playScenes(t *testing.T, hasTwoCells bool) {
	if os.Getenv("BATON_PROMETHEUS") == "" {
		t.Skip("run make test-prometheus")
	}
	rules := readRules(t)
	for _, sc := range scenes {
		alerts := strings.Fields(sc.alerts)
		if hasTwoCells {
			alerts = strings.Fields(cmp.Or(sc.withCells, sc.alerts))
		} else if sc.needsCells {
			continue
		}
		t.Run(sc.name, func(t *testing.T) {
			if !sc.alone {
				t.Parallel()
			}
			s := newStage(t, sc, hasTwoCells)
			var before scrape
			await(t, "silence", func() (err error) {
				before = scrapeAll(t, s.http)
				for _, alert := range alerts {
					err = errors.Join(err, checkRule(t, rules[alert], before, before, false))
				}
				return err
			})
			sc.cause(s)
			for _, alert := range alerts {
				r := rules[alert]
				r.Expr = strings.NewReplacer(sc.scale...).Replace(r.Expr)
				await(t, alert, func() error { return checkRule(t, r, before, scrapeAll(t, s.http), true) })
			}
		})
	}
}

// await polls at most once a second, because each check starts promtool.
func await(t *testing.T, what string, check func() error) {
	t.Helper()
	pace := time.NewTicker(time.Second)
	defer pace.Stop()
	sceneTimeout.Await(t, what, func() error {
		err := check()
		if err != nil {
			<-pace.C
		}
		return err
	})
}
