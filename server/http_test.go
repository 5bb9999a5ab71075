package server_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// hangingDisk is the product's, with a gate before each write to the vote's
// store, which an idle node is known to make.
type hangingDisk struct {
	raftlog.WALDisk
	mu   sync.Mutex
	gate chan struct{} // not nil: writes wait until it is closed
}

func (d *hangingDisk) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	logs, stable, snaps, closer, err := d.WALDisk.Open(dir)
	return logs, hangingStable{stable, d}, snaps, closer, err
}

type hangingStable struct {
	raft.StableStore
	disk *hangingDisk
}

func (s hangingStable) SetUint64(key []byte, v uint64) error {
	s.disk.mu.Lock()
	gate := s.disk.gate
	s.disk.mu.Unlock()
	if gate != nil {
		<-gate
	}
	return s.StableStore.SetUint64(key, v)
}

type healthAnswer struct {
	OK      bool          `json:"ok"`
	Reasons []admin.Fault `json:"reasons"`
}

func (h healthAnswer) has(code string) bool {
	for _, f := range h.Reasons {
		if f.Code == code {
			return true
		}
	}
	return false
}

// askHealth asks a node how it is. Status and body must agree.
func askHealth(t *testing.T, n *server.Node, path string) (h healthAnswer) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rig.DefaultTimeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.HTTPAddr()+path, nil)
	rig.Must(t, err)
	resp, err := http.DefaultClient.Do(req)
	rig.Must(t, err)
	defer resp.Body.Close()
	rig.Must(t, json.NewDecoder(resp.Body).Decode(&h))
	if h.OK != (resp.StatusCode == http.StatusOK) || h.OK != (len(h.Reasons) == 0) {
		t.Errorf("%s: %s, %+v", path, resp.Status, h)
	}
	return h
}

func awaitHealth(t *testing.T, n *server.Node, what string, ok func(healthAnswer) bool) {
	t.Helper()
	ctx := rig.Context(t)
	var h healthAnswer
	for {
		if h = askHealth(t, n, "/readyz"); ok(h) {
			return
		}
		if env.Sleep(ctx, env.OSClock{}, 10*time.Millisecond) != nil {
			t.Fatalf("%s is never %s: %+v", n.Name(), what, h)
		}
	}
}

func well(h healthAnswer) bool { return h.OK }

// TestReadyzTurnsRedWhenItsDiskHangs: the node says so though it runs, status
// says so too, and both say that it is over.
func TestReadyzTurnsRedWhenItsDiskHangs(t *testing.T) {
	t.Parallel()
	disks := make([]*hangingDisk, 3)
	c := startCluster(t, testcluster.Options{Edit: func(i int, cfg *server.Config) {
		disks[i] = &hangingDisk{}
		cfg.Disk, cfg.HTTPAddr = disks[i], "127.0.0.1:0"
		cfg.Profile = "wan"
	}})

	for _, n := range c.Nodes {
		awaitHealth(t, n, "well", well)
		if h := askHealth(t, n, "/livez"); !h.OK {
			t.Errorf("%s: %+v", n.Name(), h)
		}
	}
	gate := make(chan struct{})
	release := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(release)
	set := func(gate chan struct{}) {
		disks[0].mu.Lock()
		disks[0].gate = gate
		disks[0].mu.Unlock()
	}
	set(gate)
	awaitHealth(t, c.Nodes[0], "known to hang", func(h healthAnswer) bool { return h.has("disk_stalled") })
	ctx := rig.Context(t)
	status := func(what string, ok func(admin.Status) bool) {
		t.Helper()
		for {
			st, err := c.Admin().Status(ctx)
			if err == nil && ok(st) {
				return
			}
			if env.Sleep(ctx, env.OSClock{}, 10*time.Millisecond) != nil {
				t.Fatalf("status is never %s: %+v", what, st)
			}
		}
	}
	status("red", func(st admin.Status) bool { return !st.Healthy && st.FailureTolerance == 0 })
	set(nil)
	release()
	for _, n := range c.Nodes {
		awaitHealth(t, n, "well again", well)
	}
	status("green", func(st admin.Status) bool { return st.Healthy && st.FailureTolerance == 1 })
}

// gatedLog is a disk whose appends wait while its lock is held.
type gatedLog struct {
	raftlog.WALDisk
	raft.LogStore
	gate sync.Mutex
}

func (d *gatedLog) Open(dir string) (raft.LogStore, raft.StableStore, raft.SnapshotStore, io.Closer, error) {
	logs, stable, snaps, closer, err := d.WALDisk.Open(dir)
	d.LogStore = logs
	return d, stable, snaps, closer, err
}

func (d *gatedLog) StoreLogs(logs []*raft.Log) error {
	d.gate.Lock()
	defer d.gate.Unlock()
	return d.LogStore.StoreLogs(logs)
}

// TestReadyzTurnsRedWithoutQuorum: two of three nodes are down. The third runs, cannot
// commit, cannot renew, and reports both. It does not take a session for closed.
func TestReadyzTurnsRedWithoutQuorum(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.HTTPAddr = "127.0.0.1:0" }})
	awaitHealth(t, c.Nodes[0], "well", well)
	ctx, op := rig.Context(t), c.Admin()
	_, err := c.Client().Open(ctx, baton.OpenOptions{ID: "a"})
	rig.Must(t, err)
	_, err = op.ReadSession(ctx, admin.ReadRequest{ID: "a"})
	rig.Must(t, err)
	rig.Must(t, c.Nodes[1].Close())
	rig.Must(t, c.Nodes[2].Close())
	awaitHealth(t, c.Nodes[0], "red", func(h healthAnswer) bool {
		return h.has("no_leader") && h.has("no_lease") && slices.ContainsFunc(h.Reasons, func(f admin.Fault) bool {
			return strings.Contains(f.Message, c.Nodes[1].MgmtAddr()) && strings.Contains(f.Message, c.Nodes[2].MgmtAddr())
		})
	})
	if h := askHealth(t, c.Nodes[0], "/livez"); !h.OK {
		t.Errorf("starting it again would not help: %+v", h)
	}
	var waits sync.WaitGroup // each waits for a quorum
	waits.Go(func() {
		if e, err := op.Explain(ctx, "a"); wire.CodeOf(err) != wire.Code_UNAVAILABLE {
			t.Errorf("explained %+v, %v", e, err)
		}
	})
	waits.Go(func() {
		_, err := op.CreateOpenToken(ctx, admin.OpenTokenRequest{})
		if wire.CodeOf(err) != wire.Code_UNAVAILABLE || errors.Is(err, admin.ErrNoAnswer) || !strings.Contains(err.Error(), "quorum") {
			t.Errorf("an open token: %v", err)
		}
	})
	waits.Go(func() {
		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/dashboard/api/status", nil)
		r.Header.Set("Authorization", "Bearer a token that this node has missed")
		c.Nodes[0].HTTPHandler().ServeHTTP(w, r)
		if w.Code != http.StatusServiceUnavailable {
			t.Errorf("the dashboard: status %d, %s", w.Code, w.Body)
		}
	})
	waits.Wait()
	rig.Must(t, c.Open(1))
	awaitHealth(t, c.Nodes[0], "well again", well)
}

// TestMetricsAndProfiles: figures in Prometheus' format, profiles on loopback.
func TestMetricsAndProfiles(t *testing.T) {
	t.Parallel()
	c := startCluster(
		t,
		testcluster.Options{Edit: func(_ int, cfg *server.Config) { cfg.HTTPAddr, cfg.Redis.Addr = "127.0.0.1:0", "127.0.0.1:0" }},
	)
	awaitHealth(t, c.Nodes[0], "well", well)
	_, err := c.Admin().SetLimits(rig.Context(t), admin.LimitsChange{Keys: &admin.KeyQuota{Prefix: "k", Limit: 1 << 20}})
	rig.Must(t, err)
	get := func(path string) (int, string) {
		t.Helper()
		resp, err := http.Get("http://" + c.Nodes[0].HTTPAddr() + path)
		rig.Must(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		rig.Must(t, err)
		return resp.StatusCode, string(body)
	}
	var code int
	var body string
	rig.Eventually(t, "a page that says that the node is ready, and has the limit", func() bool { // it need not stay so
		code, body = get("/metrics")
		return strings.Contains(body, "baton_ready 1\n") && strings.Contains(body, "\nbaton_key_quota_bytes{")
	})
	for _, want := range []string{"baton_raft_term ", "baton_log_writes_total ", "baton_log_write_seconds_bucket{le=\"0.001024\"} ", "baton_commit_seconds_count ", "baton_lease_left_seconds ", "go_goroutines ",
		"baton_raft_voters{state=\"missing\"} 0\n", "baton_responses_total{code=\"handler_panic\"} 0\n"} {
		if code != http.StatusOK || !strings.Contains(body, want) {
			t.Errorf("%d, without %q:\n%s", code, want, body)
		}
	}
	if code, _ := get("/debug/pprof/goroutine?debug=1"); code != http.StatusOK {
		t.Errorf("profiles: %d", code)
	}
	for _, path := range []string{"/metrics", "/readyz", "/debug/pprof/heap"} {
		req, err := http.NewRequest(http.MethodGet, "http://"+c.Nodes[0].HTTPAddr()+path, nil)
		rig.Must(t, err)
		req.Host, req.Close = "rebound.example", true
		resp, err := http.DefaultClient.Do(req)
		rig.Must(t, err)
		resp.Body.Close()
		if resp.StatusCode != http.StatusForbidden {
			t.Errorf("%s under a foreign name: %s", path, resp.Status)
		}
	}
	var idle []net.Conn
	for range server.HTTPConnsMax + 1 {
		conn, err := net.Dial("tcp", c.Nodes[0].HTTPAddr())
		rig.Must(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
		rig.Must(t, err)
		idle = append(idle, conn)
	}
	rig.Must(t, idle[0].SetReadDeadline(time.Now().Add(30*time.Second))) // less than a connection may idle
	if _, err := io.Copy(io.Discard, idle[0]); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the oldest of too many connections stays open")
	}
	if code, _ := get("/debug/pprof/block"); code != http.StatusBadRequest {
		t.Errorf("waits without a time: %d", code)
	}
	if code, body := get("/"); code != http.StatusOK || !strings.Contains(body, "/readyz") {
		t.Errorf("the list of what there is: %d %s", code, body)
	}
	if code, _ := get("/nothing"); code != http.StatusNotFound {
		t.Errorf("nothing is there: %d", code)
	}
}

// TestStartingNodeIsNotReady: a node that waits for its cluster says so, and names the
// node that is missing.
func TestStartingNodeIsNotReady(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	certs := filepath.Join(dir, "pki")
	rig.Must(t, pki.Init(certs))
	rig.Must(t, pki.Issue(certs, "n1", []string{"127.0.0.1"}))
	addr, mgmt, missing, done := rig.FreeAddr(t), rig.FreeAddr(t), rig.FreeAddr(t), make(chan struct{})
	ctx, cancel := context.WithCancel(rig.Context(t))
	go func() {
		defer close(done)
		if n, err := server.Open(ctx, server.Config{
			Name: "n1", Data: filepath.Join(dir, "n1"), PKI: certs, UserAddr: rig.FreeAddr(t), MgmtAddr: mgmt,
			Join: []string{missing}, Expect: 2, Profile: "local", HTTPAddr: addr,
		}); err == nil {
			_ = n.Close()
			t.Error("it formed a cluster by itself")
		}
	}()
	for ctx.Err() == nil {
		resp, err := http.Get("http://" + addr + "/readyz")
		if err != nil {
			continue // not bound yet
		}
		body, err := io.ReadAll(resp.Body)
		rig.Must(t, err)
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusServiceUnavailable || !strings.Contains(string(body), `"starting"`) {
			t.Errorf("%s: %s", resp.Status, body)
		}
		break
	}
	a, err := admin.Dial(ctx, admin.Config{Addrs: []string{mgmt, missing}, PKI: certs})
	rig.Must(t, err)
	defer a.Close()
	rig.Eventually(t, "status names the missing node", func() bool {
		_, err := a.Status(ctx)
		return err != nil && strings.Contains(err.Error(), "1 of 2 expected nodes are here; missing: "+missing)
	})
	rig.Eventually(t, "so does /readyz", func() bool {
		resp, err := http.Get("http://" + addr + "/readyz")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return err == nil && strings.Contains(string(body), "missing: "+missing)
	})
	resp, err := http.Get("http://" + addr + "/metrics")
	rig.Must(t, err)
	body, err := io.ReadAll(resp.Body)
	rig.Must(t, err)
	_ = resp.Body.Close()
	if !strings.Contains(string(body), "\nbaton_raft_leader 0\n") {
		t.Error("the alert for a missing leader sees nothing of a node that starts")
	}
	cancel()
	<-done
}
