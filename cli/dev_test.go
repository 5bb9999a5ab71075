package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
)

// TestDev: it says where its nodes are, serves what was asked for, and ends them.
func TestDev(t *testing.T) {
	t.Setenv(runAsBaton, "1")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	redis := l.Addr().String()
	_ = l.Close()
	out, in := io.Pipe()
	signals, code := make(chan os.Signal, 1), make(chan int, 1)
	p := &program{console: console{Stdout: in, Stderr: t.Output(), Env: func(string) (string, bool) { return "", false }}, Signals: signals}
	go func() {
		code <- p.Run(context.Background(), []string{"dev", "--json", "--dir", t.TempDir(), "--redis", redis})
		_ = in.Close()
	}()
	var said devJSON
	if err := json.NewDecoder(out).Decode(&said); err != nil {
		t.Fatalf("exit code %d: %v", <-code, err)
	}
	if len(said.Nodes) != 3 || said.Redis != redis {
		t.Errorf("it says %+v", said)
	}
	c, err := net.Dial("tcp", redis)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	fmt.Fprint(c, "SET cart apples\r\nGET cart\r\n")
	replies := bufio.NewReader(c)
	for _, want := range []string{"+OK\r\n", "$6\r\n", "apples\r\n"} {
		if got, err := replies.ReadString('\n'); got != want {
			t.Fatalf("Redis clients get %q, %v, want %q", got, err, want)
		}
	}
	a, err := admin.Dial(t.Context(), admin.Config{Addrs: []string{said.Nodes[0].MgmtAddr}, PKI: said.PKI})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	checkDashboard(t, a)
	checkForeignHostIsRefused(t, said)
	checkKilledNodeReturns(t, a, said.Nodes[2])
	checkFailoverExample(t, said)
	signals <- os.Interrupt
	if got := <-code; got != exitOK {
		t.Errorf("exit code %d after Ctrl-C", got)
	}
	for _, n := range said.Nodes {
		if c, err := net.Dial("tcp", n.MgmtAddr); err == nil {
			_ = c.Close()
			t.Errorf("%s still runs", n.Name)
		}
	}
}

// checkFailoverExample runs the README's first program, with the address of one node.
func checkFailoverExample(t *testing.T, dev devJSON) {
	cmd := exec.CommandContext(t.Context(), "go", "run", "../examples/failover", "-nodes", dev.Nodes[0].UserAddr, "-page", dev.Page)
	cmd.Env = append(os.Environ(), "BATON_PKI="+dev.PKI)
	out, err := cmd.CombinedOutput()
	if m := regexp.MustCompile(`(n\d) is dead, and (n\d) has the tea\n$`).
		FindSubmatch(out); err != nil || m == nil ||
		bytes.Equal(m[1], m[2]) {
		t.Errorf("the example prints %q: %v", out, err)
	}
}

// checkForeignHostIsRefused sends the requests of a web site that has made its own name resolve to this machine.
func checkForeignHostIsRefused(t *testing.T, dev devJSON) {
	urls := []string{dev.Page + "/cluster", dev.Page + "/baton", dev.Page + "/metrics"}
	for _, node := range dev.URLs {
		urls = append(urls, node+"/v1/sessions", node+"/baton", node+"/baton.js")
	}
	for _, url := range urls {
		for host, wantRefusal := range map[string]bool{"other.example": true, "localhost.example:7400": true, "localhost:7400": false} {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
			req.Host = host
			req.Header.Set("Authorization", "Bearer "+dev.Token)
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			_ = resp.Body.Close()
			if (resp.StatusCode == http.StatusForbidden) != wantRefusal {
				t.Errorf("%s with the host %s: %s", url, host, resp.Status)
			}
		}
	}
}

// TestDevWithCells: the cells are balanced when it prints the nodes.
func TestDevWithCells(t *testing.T) {
	if testing.Short() {
		t.Skip("starts six nodes")
	}
	t.Setenv(runAsBaton, "1")
	dir := t.TempDir()
	out, in := io.Pipe()
	signals, code := make(chan os.Signal, 1), make(chan int, 1)
	p := &program{console: console{Stdout: in, Stderr: t.Output(), Env: func(string) (string, bool) { return "", false }}, Signals: signals}
	go func() {
		code <- p.Run(context.Background(), []string{"dev", "--json", "--dir", dir, "--cells", "2"})
		_ = in.Close()
	}()
	var said devJSON
	if err := json.NewDecoder(out).Decode(&said); err != nil || len(said.Nodes) != 6 {
		t.Fatalf("%+v, %v", said, err)
	}
	a, err := admin.Dial(t.Context(), admin.Config{Addrs: []string{said.Nodes[5].MgmtAddr}, PKI: said.PKI})
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	if cells, err := a.Cells(t.Context()); err != nil || cells.Cell(said.Nodes[5].Cell).Slots != 2048 {
		t.Errorf("%+v, %v", cells, err)
	}
	checkListAcrossCells(t, said)
	signals <- os.Interrupt
	if got := <-code; got != exitOK {
		t.Errorf("exit code %d after Ctrl-C", got)
	}
	if _, err := newDevCluster(dir, 1, 0); err == nil {
		t.Error("the directory of two cells was accepted for one")
	}
}

// checkListAcrossCells opens sessions in all cells, and lists those of one user in pages, each at another node.
func checkListAcrossCells(t *testing.T, dev devJSON) {
	var requests int
	send := func(method, path, header, value, body string, reply any) {
		requests++
		req, _ := http.NewRequestWithContext(t.Context(), method, dev.URLs[requests%len(dev.URLs)]+path, strings.NewReader(body))
		req.Header.Set(header, value)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if err := json.NewDecoder(resp.Body).Decode(reply); err != nil || resp.StatusCode >= 300 {
			t.Fatalf("%s %s: %s, %v", method, path, resp.Status, err)
		}
	}
	var got, want []string
	for i := range 40 {
		id, user := fmt.Sprintf("doc:%02d", i), []string{"ada", "bob"}[i%2]
		send(http.MethodPut, "/v1/sessions/"+id, "Authorization", "Bearer "+dev.Token, `{"identity":"`+user+`"}`, new(any))
		if user == "ada" {
			want = append(want, id)
		}
	}
	for after := ""; len(got) == 0 || after != ""; {
		var page struct {
			Sessions []struct{ ID string }
			Next     string
		}
		send(http.MethodGet, "/v1/sessions?limit=3&after="+after, "Baton-Credentials", "ada", "", &page)
		if len(page.Sessions) == 0 {
			break
		}
		for _, s := range page.Sessions {
			got = append(got, s.ID)
		}
		after = page.Next
	}
	if !slices.Equal(got, want) {
		t.Errorf("Ada's sessions are %v, want %v", got, want)
	}
}

// TestNodesEndWithDev: also if it is killed, and they restarted themselves before.
func TestNodesEndWithDev(t *testing.T) {
	cmd := exec.Command(os.Args[0], "dev", "--json", "--dir", t.TempDir())
	cmd.Env = append(os.Environ(), runAsBaton+"=1")
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var said devJSON
	err = json.NewDecoder(out).Decode(&said)
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range said.Nodes {
		for tries := 0; syscall.Kill(n.PID, 0) == nil; tries++ {
			if tries == 500 {
				_ = syscall.Kill(n.PID, syscall.SIGKILL)
				t.Errorf("%s runs on", n.Name)
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
}

// checkKilledNodeReturns kills a node, and waits until it is active with another incarnation.
func checkKilledNodeReturns(t *testing.T, a *admin.Client, victim devNodeJSON) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var before uint64
	for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		st, _ := a.Status(ctx) // fails during an election
		for _, n := range st.Nodes {
			switch {
			case n.Name != victim.Name:
			case before == 0:
				before = n.Incarnation
				_ = syscall.Kill(victim.PID, syscall.SIGKILL)
			case n.Incarnation > before && st.Healthy:
				return
			}
		}
	}
	t.Fatalf("%s has not returned", victim.Name)
}
