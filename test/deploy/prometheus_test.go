package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// prometheus is the address of a Prometheus server.
type prometheus string

// startPrometheus starts a server that scrapes targets and evaluates the alerts each second.
func startPrometheus(t *testing.T, targets []string) prometheus {
	alerts, err := filepath.Abs(alertsFile)
	rig.Must(t, err)
	addrs, err := freeAddrs(1)
	rig.Must(t, err)
	config := filepath.Join(t.TempDir(), "prometheus.yml")
	rig.Must(t, os.WriteFile(config, fmt.Appendf(nil, `
global: { scrape_interval: 1s, evaluation_interval: 1s }
rule_files: [%q]
scrape_configs: [{ job_name: baton, static_configs: [{ targets: ['%s'] }] }]
`, alerts, strings.Join(targets, "', '")), 0o600))
	cmd := exec.CommandContext(
		t.Context(),
		"prometheus",
		"--config.file",
		config,
		"--storage.tsdb.path",
		t.TempDir(),
		"--web.listen-address",
		addrs[0],
		"--log.level",
		"warn",
	)
	cmd.Stderr = os.Stderr
	rig.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	return prometheus(addrs[0])
}

// get decodes the data of a response of the HTTP API into data.
func (p prometheus) get(path string, data any) error {
	body, err := httpGet("http://" + string(p) + "/api/v1/" + path)
	if err != nil {
		return err
	}
	resp := struct {
		Status, Error string
		Data          any
	}{Data: data}
	if err := json.Unmarshal([]byte(body), &resp); err != nil || resp.Status != "success" {
		return fmt.Errorf("%s: %s", path, body)
	}
	return nil
}

// countSeries returns the number of series in the result of an expression.
func (p prometheus) countSeries(expr string) (int, error) {
	var data struct{ Result []any }
	err := p.get("query?query="+url.QueryEscape(expr), &data)
	return len(data.Result), err
}

// testPrometheus has a real Prometheus scrape the nodes, evaluate the alerts and run the queries of
// the Grafana dashboard.
func (s *scenario) testPrometheus(t *testing.T) {
	if os.Getenv("BATON_PROMETHEUS") == "" {
		t.Skip("run make test-prometheus")
	}
	p := startPrometheus(t, s.httpAddrs)
	rig.Must(t, await(t.Context(), "each node was scraped three times", func() bool {
		n, _ := p.countSeries("sum_over_time(up[1m]) >= 3")
		return n == len(s.httpAddrs)
	}))
	panels := readPanels(t)
	for _, q := range panels {
		if n, err := p.countSeries(q.expr); err != nil || n == 0 && !q.needsCells() {
			t.Errorf("%s: %s has %d series: %v", q.name, q.expr, n, err)
		}
	}
	var data struct {
		Groups []struct {
			Rules []struct{ Name, Health, LastError string }
		}
	}
	rig.Must(t, p.get("rules", &data))
	loaded := 0
	for _, g := range data.Groups {
		for _, r := range g.Rules {
			loaded++
			if r.Health != "ok" {
				t.Errorf("%+v", r)
			}
		}
	}
	if want := len(readAlerts(t)); loaded != want {
		t.Errorf("%d of %d alerts are loaded", loaded, want)
	}
	t.Logf("%d queries and %d alerts were evaluated", len(panels), loaded)
}

// TestAlerts runs the tests of the alerts, where Prometheus' own tool is installed.
func TestAlerts(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skip(err)
	}
	if out, err := exec.Command(promtool, "test", "rules", "../../deploy/alerts_test.yaml").CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
