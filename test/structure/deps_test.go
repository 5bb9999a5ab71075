package structure

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// TestClientLinksNoServer: a program that only connects to a cluster, or operates
// one, carries no consensus, database, gossip or metrics library.
func TestClientLinksNoServer(t *testing.T) {
	t.Chdir(root)
	banned := []string{
		"hashicorp/raft",
		"bbolt",
		"memberlist",
		"prometheus",
		"quic-go/http3",
		module + "/server",
		module + "/cluster",
		module + "/store",
		module + "/migrate",
		module + "/worker",
		module + "/gateway",
	}
	for _, pkg := range []string{".", "./admin", "./backend", "./examples/logins"} {
		out, err := exec.Command("go", "list", "-deps", pkg).Output()
		rig.Must(t, err)
		for dep := range strings.FieldsSeq(string(out)) {
			for _, b := range banned {
				if strings.Contains(dep, b) {
					t.Errorf("package %s links %s", pkg, dep)
				}
			}
		}
	}
}

// TestHandlersLinkNoNode: a package of handlers, such as the example's chat, compiles without the parts of a node.
func TestHandlersLinkNoNode(t *testing.T) {
	t.Chdir(root)
	out, err := exec.Command("go", "list", "-deps", "./handlers", "./cmd/node/chat").Output()
	rig.Must(t, err)
	for _, banned := range []string{module + "/server", "raft", "pebble", "redis", "cells"} {
		if strings.Contains(string(out), banned) {
			t.Errorf("handlers link %s", banned)
		}
	}
}

// TestGroupLinksNoStateMachine: the Raft group depends on neither sessions nor Redis keys,
// not even indirectly.
func TestGroupLinksNoStateMachine(t *testing.T) {
	t.Chdir(root)
	out, err := exec.Command("go", "list", "-deps", "./cluster/group").Output()
	rig.Must(t, err)
	for dep := range strings.FieldsSeq(string(out)) {
		for _, banned := range []string{"/store", "/fsm", "/store/keyspace"} {
			if strings.HasPrefix(dep, module+banned) {
				t.Errorf("cluster/group links %s", dep)
			}
		}
	}
}

// TestServerLinksNoS3Client: only the programs that import backup/s3 carry its library.
func TestServerLinksNoS3Client(t *testing.T) {
	t.Chdir(root)
	out, err := exec.Command("go", "list", "-deps", "./server").Output()
	rig.Must(t, err)
	if strings.Contains(string(out), "minio-go") {
		t.Error("package server links minio-go")
	}
}

// TestApplicationsLinkNoDemo: only the programs that import cli/extras have the commands demo, bench and test-engine.
func TestApplicationsLinkNoDemo(t *testing.T) {
	t.Chdir(root)
	out, err := exec.Command("go", "list", "-deps", "./cmd/node", "./examples/server", "./examples/agent").Output()
	rig.Must(t, err)
	for _, pkg := range []string{"lab/demo", "lab/workload", "batontest/testengine"} {
		if strings.Contains(string(out), module+"/"+pkg) {
			t.Errorf("a program that calls cli.Main links %s", pkg)
		}
	}
}
