package structure

import (
	"bytes"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// goList runs go list in the repository's root, and returns the words that it prints. It fails for a missing package.
func goList(t *testing.T, args ...string) []string {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list"}, args...)...)
	cmd.Dir, cmd.Stderr = root, t.Output()
	out, err := cmd.Output()
	rig.Must(t, err)
	return strings.Fields(string(out))
}

// checkLinksNone fails if one of the packages links a package whose path contains a banned text. It also fails if no known
// package has that text, because the ban could then never apply.
func checkLinksNone(t *testing.T, packages string, banned ...string) {
	t.Helper()
	all := append(goList(t, "-deps", "./cmd/baton"), goList(t, "-find", "github.com/quic-go/quic-go/http3")...)
	linked := goList(t, strings.Fields("-deps "+packages)...)
	for _, text := range banned {
		isBanned := func(path string) bool { return strings.Contains(path, text) }
		if !slices.ContainsFunc(all, isBanned) {
			t.Errorf("%q matches no package", text)
		}
		if i := slices.IndexFunc(linked, isBanned); i >= 0 {
			t.Errorf("%s is linked by one of %s", linked[i], packages)
		}
	}
}

// TestClientLinksNoServer: a program that only connects to a cluster, or operates
// one, carries no consensus, database, gossip or metrics library.
func TestClientLinksNoServer(t *testing.T) {
	checkLinksNone(t, ". ./admin ./backend ./examples/logins",
		"hashicorp/raft", "bbolt", "memberlist", "prometheus", "quic-go/http3",
		module+"/server", module+"/backup", module+"/cluster", module+"/store", module+"/migrate", module+"/worker", module+"/gateway")
}

// TestHandlersLinkNoNode: a package of handlers, such as the example's chat, compiles without the parts of a node.
func TestHandlersLinkNoNode(t *testing.T) {
	checkLinksNone(
		t,
		"./handlers ./cmd/node/chat",
		module+"/server",
		module+"/backup",
		module+"/cluster",
		"raft",
		"pebble",
		"redis",
		"cells",
	)
}

// TestGroupLinksNoStateMachine: the Raft group depends on neither sessions nor Redis keys,
// not even indirectly.
func TestGroupLinksNoStateMachine(t *testing.T) {
	checkLinksNone(t, "./cluster/group", module+"/store", module+"/fsm")
}

// TestServerLinksNoS3Client: only the programs that import backup/s3 carry its library.
func TestServerLinksNoS3Client(t *testing.T) {
	checkLinksNone(t, "./server", "minio-go")
}

// TestApplicationsLinkNoDemo: only the programs that import cli/extras have the commands demo, bench and test-engine.
func TestApplicationsLinkNoDemo(t *testing.T) {
	checkLinksNone(t, "./cmd/node ./examples/server ./examples/agent",
		module+"/lab/demo", module+"/lab/workload", module+"/batontest/testengine")
}

// TestFormerProjectHasItsPackages: a Go project that 0.7 has written copies a fixed list of folders when it updates Baton.
func TestFormerProjectHasItsPackages(t *testing.T) {
	const copied = "admin backend backup batontest cells cli cluster director fsm gateway handlers internal lab " +
		"membership migrate pki rpcnet server store worker"
	for _, path := range goList(t, "-deps", "./cli", "./backend", "./batontest") {
		pkg, isOurs := strings.CutPrefix(path, module+"/")
		if folder, _, _ := strings.Cut(pkg, "/"); isOurs && !contains(copied, folder) {
			t.Errorf("a project of 0.7 lacks %s: tell its users in the changelog to add %s to PACKAGES, and add it here", pkg, folder)
		}
	}
}

// TestGenericTreesDoNotSpread keeps builds short. Go compiles all methods of a generic type again in each package that can
// reach the type, even through private fields (golang/go#56718). The trees of the keyspace and of pebble are large.
func TestGenericTreesDoNotSpread(t *testing.T) {
	for pkg, want := range map[string]bool{"./fsm/database": true, "./store": false, "./cluster": false, "./worker": false} {
		compiled, err := os.ReadFile(strings.Join(goList(t, "-export", "-f", "{{.Export}}", pkg), " "))
		rig.Must(t, err)
		for _, method := range []string{"tidwall/btree.(*BTreeG[", "manifest.(*node["} {
			if got := bytes.Contains(compiled, []byte(method)); got != want {
				t.Errorf("%s compiles %s…: got %t, want %t; put the type behind an interface", pkg, method, got, want)
			}
		}
	}
}
