package main

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"
)

func TestMain(m *testing.M) {
	runNodeIfRequested()
	os.Exit(m.Run())
}

// result is the outcome of one command line.
type result struct {
	code           int
	stdout, stderr string
}

// runScenario runs one command line in this process.
func runScenario(t *testing.T, args ...string) result {
	var stdout, stderr bytes.Buffer
	code := run(t.Context(), &options{stdout: &stdout, stderr: &stderr}, args)
	return result{code, stdout.String(), stderr.String()}
}

// fields decodes the command's JSON.
func (r result) fields(t *testing.T) map[string]any {
	t.Helper()
	var out map[string]any
	if err := json.Unmarshal([]byte(r.stdout), &out); err != nil {
		t.Fatalf("stdout is not one JSON object: %v\n%s%s", err, r.stdout, r.stderr)
	}
	return out
}

func TestWrongUsage(t *testing.T) {
	for line, want := range map[string]string{
		"":                      "want one scenario",
		"dance":                 "want one scenario",
		"pivot --ledger l":      "unknown flag",
		"pivot --clients 0":     "--clients",
		"drain --kill-leader 1": "needs --self",
		"herd --victim n1":      "--victim",
	} {
		if r := runScenario(t, strings.Fields(line)...); r.code != exitUsage || !strings.Contains(r.stderr, want) {
			t.Errorf("%q: exit code %d: %s", line, r.code, r.stderr)
		}
	}
}

// TestPivotOnARunningCluster checks the JSON of the pivot scenario, with and without a rate.
func TestPivotOnARunningCluster(t *testing.T) {
	if testing.Short() {
		t.Skip("starts three nodes")
	}
	c, err := (&options{quiet: true}).startCluster(t.Context(), "local")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	t.Setenv("BATON_ADDR", strings.Join(c.MgmtAddrs(), ","))
	for flags, clients := range map[string]float64{"--clients 3": 3, "--target 200": 1} {
		r := runScenario(t, append(strings.Fields(flags), "pivot", "--pki", c.PKI, "--duration", "300ms", "--json")...)
		out := r.fields(t)
		if r.code != exitOK || out["failed"] != 0.0 || out["clients"] != clients {
			t.Fatalf("%s: exit code %d: %s%s", flags, r.code, r.stdout, r.stderr)
		}
		for _, part := range []string{"freeze_us", "transfer_us", "commit_us", "client_us"} {
			if out["parts"].(map[string]any)[part] == nil {
				t.Errorf("%s: no %s: %s", flags, part, r.stdout)
			}
		}
		for _, quantile := range []string{"p50", "p99", "max"} {
			if us, ok := out["pause_us"].(map[string]any)[quantile].(float64); !ok || us != float64(int64(us)) {
				t.Errorf("%s: pause_us.%s is not an integer: %s", flags, quantile, r.stdout)
			}
		}
	}
}
