package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backend"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	alertsFile  = "../../deploy/alerts.yaml"
	grafanaFile = "../../deploy/grafana.json"
)

// query is a PromQL expression, and a template that uses the labels of its result.
type query struct{ name, expr, template string }

// needsCells reports whether the query has results only in a cluster of several cells. TestCells in package cli
// checks the names of its metrics.
func (q query) needsCells() bool { return strings.Contains(q.expr, "baton_cell_") }

func readAlerts(t *testing.T) (list []query) {
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations struct{ Summary string }
			}
		}
	}
	text, err := os.ReadFile(alertsFile)
	rig.Must(t, err)
	rig.Must(t, yaml.Unmarshal(text, &file))
	for _, g := range file.Groups {
		for _, r := range g.Rules {
			list = append(list, query{r.Alert, r.Expr, r.Annotations.Summary})
		}
	}
	return list
}

// readPanels returns the queries of the Grafana dashboard, with values for its variables.
func readPanels(t *testing.T) (list []query) {
	var file struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
		Templating struct {
			List []struct{ Name, Definition string }
		}
	}
	text, err := os.ReadFile(grafanaFile)
	rig.Must(t, err)
	rig.Must(t, json.Unmarshal(text, &file))
	variables := strings.NewReplacer("$job", "baton", "$instance", ".*", "$__rate_interval", "1m")
	for _, p := range file.Panels {
		for _, target := range p.Targets {
			list = append(list, query{p.Title, variables.Replace(target.Expr), target.LegendFormat})
		}
	}
	for _, v := range file.Templating.List {
		if m := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`).FindStringSubmatch(v.Definition); m != nil {
			list = append(list, query{"variable " + v.Name, variables.Replace(m[1]), "{{" + m[2] + "}}"})
		}
	}
	return list
}

func httpGet(url string) (string, error) {
	resp, err := http.Get(url)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

var (
	seriesPattern   = regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? `)
	selectorPattern = regexp.MustCompile(`\b((?:baton|process|go)_\w+)(?:\{([^}]*)\})?`)
	matcherPattern  = regexp.MustCompile(`(\w+)(=|!=|=~|!~)"([^"]*)"`)
	// labelsPattern finds the labels in the clauses of an expression, and in templates.
	labelsPattern = regexp.MustCompile(`\b(?:by|without|on|ignoring) \(([^)]*)\)|\$labels\.(\w+)|\{\{(\w+)\}\}`)
)

// scrapeNodes returns the set of all "metric", "metric label" and "metric label=value" of the nodes.
func (s *scenario) scrapeNodes(t *testing.T) map[string]bool {
	found := map[string]bool{}
	for _, addr := range s.httpAddrs {
		page, err := httpGet("http://" + addr + "/metrics")
		rig.Must(t, err)
		for _, series := range seriesPattern.FindAllStringSubmatch(page, -1) {
			found[series[1]] = true
			for _, label := range matcherPattern.FindAllStringSubmatch(series[2], -1) {
				found[series[1]+" "+label[1]], found[series[1]+" "+label[1]+"="+label[3]] = true, true
			}
		}
	}
	return found
}

// isTargetLabel reports whether Prometheus adds a label to all series.
func isTargetLabel(label string) bool { return label == "job" || label == "instance" }

// useLogins gives the nodes the series of a site, of its refusals, and of what ends at a date.
func (s *scenario) useLogins(t *testing.T) {
	s.runCommand(t, "token", "create", "ada", "--role", "read-only", "--out", filepath.Join(t.TempDir(), "ada"))
	var created struct{ Token string }
	out := s.runCommand(t, "token", "create", "shop", "--ttl", "1h", "--sessions", "1", "--json", "-q")
	rig.Must(t, json.Unmarshal([]byte(out), &created))
	client, err := backend.New(backend.Config{Nodes: s.cluster.WebURLs(), Token: created.Token})
	rig.Must(t, err)
	defer client.Close()
	logins, err := client.Logins("shop")
	rig.Must(t, err)
	for _, user := range []string{"ada", "bob"} {
		_, _, err = logins.Save(t.Context(), backend.Save{NewCookie: user, User: user, Value: []byte("1")})
	}
	if err == nil {
		t.Fatal("the quota has refused nothing")
	}
	_, err = logins.Load(t.Context(), "ada")
	rig.Must(t, err)
}

// testMetrics checks that the nodes have each metric, label and label value that the alerts and the
// Grafana dashboard use.
func (s *scenario) testMetrics(t *testing.T) {
	// Some series exist only after their first use.
	rig.Must(t, s.cluster.WithAdmin(t.Context(), func(ctx context.Context, a *admin.Client) error {
		_, err := a.SetLimits(ctx, admin.LimitsChange{Keys: &admin.KeyQuota{Prefix: "k", Limit: 1 << 20}})
		return err
	}))
	_, err := httpGet(s.cluster.WebURLs()[0] + "/v1/sessions/s")
	rig.Must(t, err)
	s.useLogins(t)

	found := s.scrapeNodes(t)
	for _, q := range append(readAlerts(t), readPanels(t)...) {
		if q.needsCells() {
			continue
		}
		selectors := selectorPattern.FindAllStringSubmatch(q.expr, -1)
		for _, selector := range selectors {
			want := []string{selector[1]}
			for _, m := range matcherPattern.FindAllStringSubmatch(selector[2], -1) {
				switch label, operator := selector[1]+" "+m[1], m[2]; {
				case isTargetLabel(m[1]):
				case strings.HasPrefix(operator, "!"):
					want = append(want, label)
				default:
					for value := range strings.SplitSeq(m[3], "|") {
						want = append(want, label+"="+value)
					}
				}
			}
			for _, w := range want {
				if !found[w] {
					t.Errorf("%s: no node has %s", q.name, w)
				}
			}
		}
		for _, m := range labelsPattern.FindAllStringSubmatch(q.expr+q.template, -1) {
			for label := range strings.SplitSeq(m[1]+m[2]+m[3], ", ") {
				exists := isTargetLabel(label) || label == "cell"
				for _, selector := range selectors {
					exists = exists || found[selector[1]+" "+label]
				}
				if !exists {
					t.Errorf("%s: none of its metrics has the label %q", q.name, label)
				}
			}
		}
	}
}
