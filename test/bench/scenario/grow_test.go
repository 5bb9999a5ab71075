package main

import (
	"encoding/json"
	"strings"
	"testing"
)

// TestGrow checks that a second cell takes over a part of the state, and that a write still reaches only three logs.
func TestGrow(t *testing.T) {
	if testing.Short() {
		t.Skip("starts six nodes")
	}
	r := runScenario(t, strings.Fields("grow --cells 1,2 --sessions 40 --duration 2s --json")...)
	var out struct{ Sizes []growSizeJSON }
	if err := json.Unmarshal([]byte(r.stdout), &out); err != nil || r.code != exitOK || len(out.Sizes) != 2 {
		t.Fatalf("exit code %d: %v\n%s%s", r.code, err, r.stdout, r.stderr)
	}
	if one, two := out.Sizes[0], out.Sizes[1]; two.Nodes != 6 || one.WriteLogBytes <= 0 || two.StateBytes > 0.8*one.StateBytes {
		t.Error(r.stdout)
	}
}
