package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

// cellsFixture is a cluster of real processes: n1 to n3 in the first cell, and n4 to n6 in cell b.
type cellsFixture struct {
	*localcluster.Cluster
	httpAddr string              // of n4
	sessions map[string][]string // by cell
}

func (f *cellsFixture) env(node string) map[string]string {
	// BATON_CELL is set as in a node's container, and must not limit the commands.
	return map[string]string{"BATON_ADDR": f.Node(node).Mgmt, "BATON_PKI": f.PKI, "BATON_CELL": "b"}
}

// run runs a command line at a node. It checks the exit code, and that the output matches all patterns.
func (f *cellsFixture) run(t *testing.T, node string, want int, line string, patterns ...string) result {
	t.Helper()
	env, args := f.env(node), strings.Fields(line)
	r := runBaton(env, "", args...)
	if r.code != want {
		t.Fatalf("baton %s at %s: exit code %d, want %d\n%s%s", line, node, r.code, want, r.stdout, r.stderr)
	}
	for _, p := range patterns {
		if !regexp.MustCompile(p).MatchString(r.stdout + r.stderr) {
			t.Errorf("baton %s at %s does not match %s:\n%s%s", line, node, p, r.stdout, r.stderr)
		}
	}
	return r
}

// decodeLines returns the objects that a command has printed.
func decodeLines[T any](t *testing.T, r result) (list []T) {
	t.Helper()
	for dec := json.NewDecoder(strings.NewReader(r.stdout)); dec.More(); {
		var v T
		if err := dec.Decode(&v); err != nil {
			t.Fatalf("%v: %s", err, r.stdout)
		}
		list = append(list, v)
	}
	return list
}

func (f *cellsFixture) startCell(t *testing.T, name string) []*localcluster.Node {
	t.Helper()
	nodes, err := f.AddCell(name)
	if err != nil {
		t.Fatal(err)
	}
	if f.httpAddr == "" {
		l, err := net.Listen("tcp", localcluster.HostPort(0))
		if err != nil {
			t.Fatal(err)
		}
		f.httpAddr = l.Addr().String()
		_ = l.Close()
		nodes[0].Args = append(nodes[0].Args, "--http", f.httpAddr)
	}
	f.startAll(t)
	return nodes
}

func (f *cellsFixture) startAll(t *testing.T) {
	t.Helper()
	if err := f.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, n := range f.Nodes {
		f.run(t, n.Name, exitOK, "status --wait-healthy 60s")
	}
}

// awaitPage waits until a page of n4's HTTP port contains want, and returns the page.
func (f *cellsFixture) awaitPage(t *testing.T, path, want string) string {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		var page []byte
		resp, err := http.Get("http://" + f.httpAddr + path)
		if err == nil {
			page, err = io.ReadAll(resp.Body)
			_ = resp.Body.Close()
		}
		if bytes.Contains(page, []byte(want)) {
			return string(page)
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s lacks %s: %v\n%s", path, want, err, page)
		}
	}
}

// TestCells grows a cluster to two cells, operates it from nodes of either cell, and shrinks it again. Each
// subtest needs the earlier ones.
func TestCells(t *testing.T) {
	f := &cellsFixture{Cluster: testCluster(t), sessions: map[string][]string{}}
	for _, step := range []struct {
		name string
		test func(*testing.T)
	}{
		{"one cell", f.testOneCell}, {"balance", f.testBalance}, {"lists", f.testLists}, {"sessions", f.testSessions}, {"users", f.testUsers}, {"nodes", f.testNodes},
		{"metrics and dashboard", f.testMonitoring}, {"first cell down", f.testFirstCellDown}, {"dead new cell", f.testDeadNewCell}, {"remove", f.testRemove},
	} {
		if !t.Run(step.name, step.test) {
			for _, n := range f.Nodes {
				t.Logf("%s: %s", n.Name, n.Process.Tail(8))
			}
			return
		}
	}
}

const cellsTestSessions = 24

func (f *cellsFixture) testOneCell(t *testing.T) {
	for i := range cellsTestSessions {
		id := fmt.Sprintf("s%02d", i)
		f.run(t, "n1", exitOK, "session open --json --id "+id)
	}
	for _, line := range []string{"status", "verify", "session list", "session show s00", "settings", "rebalance --dry-run", "top"} {
		for _, format := range []string{"", " --json"} {
			if r := f.run(t, "n2", exitOK, line+format); strings.Contains(strings.ToLower(r.stdout), "cell") {
				t.Errorf("baton %s mentions cells:\n%s", line, r.stdout)
			}
		}
	}
	f.run(t, "n2", exitOK, "cells balance", `first +active +4096 +4096 +24 +n\d`)
	f.run(t, "n2", exitRefused, "cells remove first", "cannot be removed")
	f.run(t, "n2", exitRefused, "status --json --cell b", "unknown_cell")
}

func (f *cellsFixture) testBalance(t *testing.T) {
	f.startCell(t, "b")
	f.run(t, "n4", exitOK, "cells", `b +new +0 +0 +0 +n\d +n4,n5,n6`, "without slots until")
	f.run(t, "n5", exitOK, "cells pause")

	// The command is interrupted when it names the obstacle.
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	env, stderr := f.env("n6"), &watchingWriter{text: "handoffs are paused", found: interrupt}
	p := &program{
		console: console{Stdout: io.Discard, Stderr: stderr, Env: func(k string) (string, bool) { v, ok := env[k]; return v, ok }},
	}
	if code := p.Run(ctx, []string{"cells", "balance"}); code != exitFailed || !strings.Contains(stderr.String(), "the cells continue") {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	f.run(t, "n1", exitOK, "cells", `b +active +0 +2048`)

	f.run(t, "n5", exitOK, "cells resume")
	f.run(t, "n1", exitOK, "verify") // while slots move
	f.run(t, "n6", exitOK, "cells balance", `first +active +2048 +2048`, `b +active +2048 +2048`, "each cell has its share")
}

// watchingWriter calls found once its content contains text.
type watchingWriter struct {
	strings.Builder
	text  string
	found func()
}

func (w *watchingWriter) Write(b []byte) (int, error) {
	n, err := w.Builder.Write(b)
	if strings.Contains(w.String(), w.text) {
		w.found()
	}
	return n, err
}

func (f *cellsFixture) testLists(t *testing.T) {
	var ids []string
	for after := ""; ; after = " --after " + ids[len(ids)-1] {
		page := decodeLines[admin.SessionInfo](t, f.run(t, "n5", exitOK, "session list --json --limit 5"+after))
		if len(page) == 0 {
			break
		}
		for _, s := range page {
			ids, f.sessions[s.Cell] = append(ids, s.ID), append(f.sessions[s.Cell], s.ID)
		}
	}
	if len(ids) != cellsTestSessions || !slices.IsSorted(ids) || len(f.sessions["first"]) < 3 || len(f.sessions["b"]) < 3 {
		t.Fatalf("the pages have %v, and the cells %v", ids, f.sessions)
	}
	if got := decodeLines[admin.SessionInfo](t, f.run(t, "n1", exitOK, "session list --json --cell b")); len(got) != len(f.sessions["b"]) {
		t.Errorf("cell b has %+v, want %v", got, f.sessions["b"])
	}
	for _, node := range []string{"n2", "n5"} {
		st := decodeLines[admin.Status](t, f.run(t, node, exitOK, "status --json"))[0]
		if !st.Healthy || len(st.Nodes) != 6 || len(st.Cells) != 2 || st.Sessions.Total != cellsTestSessions || st.FailureTolerance != 1 {
			t.Errorf("the status at %s is %+v", node, st)
		}
		f.run(t, node, exitOK, "status", `b +active +2048`, `first +n1 `, `b +n6 `)
		f.run(t, node, exitOK, "status --wide", `first +n1 .* alive`, `b +n6 .* alive`)
		f.run(t, node, exitOK, "status", `first +active( +\d+)+ +n[123] `, `b +active( +\d+)+ +n[456] `)
		f.run(t, node, exitOK, "verify", "^ok", "4096 slots checked", "hashes of cell first.* n1=", "hashes of cell b.* n6=")
		f.run(t, node, exitOK, "report", "n1", "n6")
	}
	f.run(t, "n1", exitOK, "debug --json "+filepath.Join(t.TempDir(), "bundle.tar.gz"), `"node":"n1"}`, `"node":"n6"}`)
}

func (f *cellsFixture) testSessions(t *testing.T) {
	id := f.sessions["b"][0]
	f.run(t, "n1", exitOK, "session put "+id+" n 1")
	f.run(t, "n1", exitOK, "session get "+id+" n --json", `"value":"1"`)
	f.run(t, "n1", exitOK, "session show "+id, "in cell b")
	f.run(t, "n1", exitOK, "session show "+id, `n[123].*n[456]|n[456].*n[123]`)
	f.run(t, "n1", exitOK, "top --json", `"session":"`+id+`","node":"n[456]"`)
	f.run(t, "n1", exitOK, "clients --connections --node n4")

	target := "n4"
	if f.run(t, "n1", exitOK, "session show --json "+id).fields(t)["owner"] == target {
		target = "n5"
	}
	f.run(t, "n1", exitRefused, "migrate "+id+" --to n2", "is in cell b, and node n2 in cell first")
	f.run(t, "n1", exitOK, "migrate "+id+" --json --to "+target, `"cell":"b"`, "Completed")
	f.run(t, "n1", exitOK, "session list --owner "+target, id)
	moves := decodeLines[struct {
		Migration     uint64
		Cell, Session string
	}](t, f.run(t, "n2", exitOK, "moves --json --limit 1"))
	m := moves[len(moves)-1]
	if m.Cell != "b" || m.Session != id {
		t.Errorf("the newest migration is %+v", m)
	}
	f.run(t, "n2", exitRefused, fmt.Sprint("moves cancel ", m.Migration), "--cell")
	f.run(t, "n2", exitRefused, fmt.Sprint("moves cancel --cell b --json ", m.Migration), "migration_pivoted")

	closed := f.sessions["first"][0]
	f.run(t, "n4", exitOK, "session close "+closed)
	f.run(t, "n4", exitRefused, "session show --json "+closed, "session_closed")
	f.run(t, "n4", exitRefused, "session show --json nobody", "unknown_session")
	f.sessions["first"] = f.sessions["first"][1:]
}

// testUsers: only the sum over both cells makes eve the heaviest user.
func (f *cellsFixture) testUsers(t *testing.T) {
	open := func(user, id string, bytes int) {
		f.run(t, "n1", exitOK, "session close "+id)
		f.run(t, "n1", exitOK, "session open --identity "+user+" --id "+id)
		f.run(t, "n1", exitOK, "session put "+id+" text "+strings.Repeat("x", bytes))
	}
	ofEve := []string{f.sessions["first"][1], f.sessions["b"][1]}
	open("eve", ofEve[0], 2000)
	open("eve", ofEve[1], 2000)
	open("ada", f.sessions["b"][2], 3000)
	awaitUsers := func(pattern string) {
		rig.Eventually(t, "the users "+pattern, func() bool {
			return regexp.MustCompile(pattern).MatchString(f.run(t, "n1", exitOK, "top --users").stdout)
		})
	}
	awaitUsers(`BYTES\neve +2 .*\nada +1 `)
	f.run(t, "n1", exitOK, "session list --identity eve", ofEve...)
	f.run(t, "n1", exitUsage, "session close --identity eve", "2 sessions")
	f.run(t, "n1", exitOK, "session close --identity eve --yes", "closed 2")
	awaitUsers(`BYTES\nada +1 .*\n$`)
	for _, id := range ofEve {
		f.run(t, "n1", exitOK, "session open --id "+id)
	}
}

// checkPlacement checks that each cell still has its sessions.
func (f *cellsFixture) checkPlacement(t *testing.T) {
	t.Helper()
	f.run(
		t,
		"n1",
		exitOK,
		"cells",
		fmt.Sprintf(`first +active +2048 +2048 +%d `, len(f.sessions["first"])),
		fmt.Sprintf(`b +active +2048 +2048 +%d `, len(f.sessions["b"])),
	)
}

func (f *cellsFixture) testNodes(t *testing.T) {
	f.run(t, "n1", exitOK, "drain n4", "n4: done.* lost 0, duplicated 0")
	f.run(t, "n1", exitOK, "drain n5", "n5: done.* lost 0, duplicated 0")
	f.run(t, "n1", exitRefused, "drain n6 --json", "no_target") // the first cell's nodes do not count
	f.run(t, "n2", exitOK, "moves", `b +\d+ +drain +n5 +done`)
	f.run(t, "n2", exitRefused, "moves pause 1", "--cell")
	f.run(t, "n3", exitOK, "undrain n4")
	f.run(t, "n3", exitOK, "undrain n5")
	f.run(t, "n3", exitRefused, "rebalance", "--cell")
	f.run(t, "n3", exitOK, "rebalance --cell b", "rebalance: done, moved [1-9]")
	f.run(t, "n3", exitRefused, "time-jump confirm --cell b --json", "no_such_jump")
	f.run(t, "n3", exitRefused, "leave --dead n5 --json", "bad_request") // it is running
	f.run(t, "n3", exitOK, "raft transfer-leader --cell b")
	if err := f.Node("n6").Process.Terminate(time.Minute); err != nil {
		t.Fatal(err)
	}
	f.startAll(t)
	f.checkPlacement(t)
}

func (f *cellsFixture) testMonitoring(t *testing.T) {
	page := f.awaitPage(t, "/metrics", `baton_cell_slots{cell="b",what="owned"} 2048`)
	want := []string{`baton_ready{cell="b"}`, `baton_cell_unreachable{cell="b",other="first"}`}
	for _, file := range []string{"../deploy/alerts.yaml", "../deploy/grafana.json"} {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		want = append(want, regexp.MustCompile(`baton_cell_\w+\b`).FindAllString(string(text), -1)...)
	}
	for _, series := range want {
		if !strings.Contains(page, "\n"+series) {
			t.Errorf("the metrics lack %s", series)
		}
	}

	token := f.run(t, "n1", exitOK, "token create team --role dashboard --json").fields(t)["token"].(string)
	for path, want := range map[string]string{"status": `"cells":[{"name":"first"`, "session?id=" + f.sessions["first"][0]: `"cell":"first"`} {
		req := httptest.NewRequest(http.MethodGet, "http://"+f.httpAddr+"/dashboard/api/"+path, nil)
		req.RequestURI, req.Header = "", http.Header{"Authorization": {"Bearer " + token}}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if !strings.Contains(string(body), want) {
			t.Errorf("the dashboard's %s lacks %s: %s", path, want, body)
		}
	}
}

func (f *cellsFixture) testFirstCellDown(t *testing.T) {
	for _, n := range f.Nodes[:3] {
		n.Process.Kill()
	}
	f.run(
		t,
		"n4",
		exitNoCluster,
		"status",
		"not healthy: cell first: none of its nodes responds",
		`first +active +2048 +2048 +\? +unreachable`,
	)
	f.run(t, "n4", exitNoCluster, "verify --json", `"unreachable_cells":\["first"\]`)
	f.run(t, "n4", exitRefused, "session show --json "+f.sessions["first"][0], `"retryable":true`, "cell first")
	f.run(t, "n4", exitRefused, "session list", "--cell lists a cell other than first")
	f.run(t, "n4", exitRefused, "cells remove b", "cell first")

	f.run(t, "n4", exitOK, "status --cell b")
	f.run(t, "n4", exitOK, "session list --cell b", f.sessions["b"][0])
	f.run(t, "n4", exitOK, "session get "+f.sessions["b"][0]+" n --json", `"value":"1"`)
	f.run(t, "n4", exitOK, "session put "+f.sessions["b"][0]+" n 2")
	f.run(t, "n4", exitOK, "drain n5", "n5: done")
	f.run(t, "n4", exitOK, "undrain n5")
	f.startAll(t)
	f.checkPlacement(t)
}

func (f *cellsFixture) testDeadNewCell(t *testing.T) {
	for _, n := range f.startCell(t, "c") {
		n.Process.Kill()
	}
	f.Nodes = f.Nodes[:6]
	f.run(t, "n4", exitRefused, "cells balance", "the new cell c is unreachable")
	f.run(t, "n4", exitOK, "cells remove c", "cell c is removed")
	f.run(t, "n4", exitRefused, "cells remove c --json", "unknown_cell")
	f.checkPlacement(t)
}

func (f *cellsFixture) testRemove(t *testing.T) {
	f.run(t, "n5", exitOK, "cells remove b", `first +active +4096 +4096 +23 `, "its nodes may be stopped")
	f.awaitPage(t, "/readyz", "cell_removed")
	for _, n := range f.Nodes[3:] {
		if err := n.Process.Terminate(time.Minute); err != nil {
			t.Error(err)
		}
	}
	if log, _ := os.ReadFile(f.Node("n4").Log); !bytes.Contains(log, []byte("the node may be stopped")) {
		t.Error("n4 has not logged the removal")
	}
	f.run(t, "n1", exitOK, "session get "+f.sessions["b"][0]+" n --json", `"value":"2"`)
	f.run(t, "n1", exitOK, "session put "+f.sessions["b"][0]+" n 3")
	f.run(t, "n1", exitOK, "status --wait-healthy 60s")
	f.run(t, "n1", exitOK, "verify", "4096 slots checked")
	f.run(t, "n1", exitOK, "rebalance --dry-run") // one cell is left, so it needs no --cell
}
