package main

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/test/rig"
)

func TestMain(m *testing.M) {
	runNodeIfRequested()
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") { // from runCommand
		cli.Main(nil)
	}
	os.Exit(m.Run())
}

// runCommand runs a command of the baton program against the cluster, and returns its output.
func (s *scenario) runCommand(t *testing.T, args ...string) string {
	t.Helper()
	self, err := os.Executable()
	rig.Must(t, err)
	out, err := exec.Command(self, append(args, "--addr", strings.Join(s.cluster.MgmtAddrs(), ","), "--pki", s.cluster.PKI)...).
		CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
	return string(out)
}

// runJSON returns the result of a command, and checks that its text for people has each of want.
func runJSON[T any](t *testing.T, s *scenario, command string, want ...string) (result T) {
	t.Helper()
	text := s.runCommand(t, command)
	t.Log("\n" + text)
	for _, w := range want {
		if !strings.Contains(text, w) {
			t.Errorf("%s does not print %q", command, w)
		}
	}
	rig.Must(t, json.Unmarshal([]byte(s.runCommand(t, command, "--json")), &result))
	return result
}

// TestDeploy checks that an operator can find the planted faults after every node has restarted.
func TestDeploy(t *testing.T) {
	s, err := startScenario(t.Context(), "local")
	rig.Must(t, err)
	defer s.close()
	rig.Must(t, s.rollDeploy(t.Context()))
	rig.Must(t, s.stopLoad())
	t.Logf("%+v", s.faults)

	t.Run("top", s.testTop)
	t.Run("report", s.testReport)
	t.Run("jobs", s.testJobs)
	t.Run("invented methods", s.testInventedMethods)
	t.Run("metrics", s.testMetrics)
	t.Run("prometheus", s.testPrometheus)
	t.Run("crash", s.testCrash)
}

func (s *scenario) testTop(t *testing.T) {
	f := s.faults
	top := runJSON[admin.Top](t, s, "top", f.HotSession, f.SlowMethod)
	if hot := top.Sessions[0]; hot.Session != f.HotSession || hot.Calls < s.hotCalls.Load() || hot.Node == "" {
		t.Errorf("the hottest session is %+v, want %d calls", hot, s.hotCalls.Load())
	}
	// By the median, because the hanging call may be the slowest hundredth of its method's runs.
	slow := slices.MaxFunc(top.Methods, func(a, b admin.MethodStats) int { return int(a.LatencyUS.P50 - b.LatencyUS.P50) })
	if slow.Method != f.SlowMethod || slow.Kind != "call" || slow.Calls < s.slowCalls.Load() {
		t.Errorf("the slowest method is %+v, want %d calls", slow, s.slowCalls.Load())
	}
}

func (s *scenario) testReport(t *testing.T) {
	f := s.faults
	r := runJSON[admin.Report](t, s, "report", f.CutSession, f.CutIdentity, f.CutMethod, "v1 -> v2", "forced stop")
	if !slices.ContainsFunc(r.CutOff, func(c admin.CutOffCall) bool {
		return c.Session == f.CutSession && c.Identity == f.CutIdentity && c.Method == f.CutMethod && c.Node == f.CutNode &&
			c.Why == "shutdown"
	}) {
		t.Errorf("cut off: %+v", r.CutOff)
	}
	restarts := slices.DeleteFunc(r.Restarts, func(r admin.Restart) bool { return r.Stop == admin.StopNone })
	for _, restart := range restarts {
		want := admin.Restart{Stop: admin.StopClean}
		if restart.Node == f.CutNode {
			want = admin.Restart{Stop: admin.StopForced, SessionsLeft: 1, CutOff: 1}
		}
		if restart.Stop != want.Stop || restart.SessionsLeft != want.SessionsLeft || restart.CutOff != want.CutOff {
			t.Errorf("%+v", restart)
		}
	}
	if len(restarts) != 3 || r.Moves.Moved < users || r.Moves.PauseUS.Max == 0 || len(r.Unreachable) > 0 {
		t.Errorf("%d restarts, moves: %+v, unreachable: %v", len(restarts), r.Moves, r.Unreachable)
	}
	if !slices.ContainsFunc(r.Pauses, func(p admin.ClientPause) bool { return p.Identity == f.CutIdentity }) {
		t.Errorf("the caller of the hanging call is not among the longest pauses: %+v", r.Pauses)
	}
}

func (s *scenario) testJobs(t *testing.T) {
	rig.Must(t, s.cluster.WithAdmin(t.Context(), func(ctx context.Context, a *admin.Client) error {
		jobs, err := a.Jobs(ctx, 0)
		if !slices.ContainsFunc(
			jobs,
			func(j admin.JobInfo) bool { return j.Node == s.faults.CutNode && j.State == "failed" && j.Failed == 1 },
		) {
			t.Errorf("no drain has failed: %+v", jobs)
		}
		return err
	}))
}

func (s *scenario) testInventedMethods(t *testing.T) {
	session, err := s.openSession(t.Context(), "anonymous", "", "")
	rig.Must(t, err)
	for _, request := range []func(string) (baton.Reply, error){
		func(method string) (baton.Reply, error) { return session.Call(t.Context(), method, nil) },
		func(method string) (baton.Reply, error) { return session.Query(t.Context(), method, nil) },
	} {
		if _, err := request("invented"); err == nil {
			t.Error("an invented method exists")
		}
	}
	if text := s.runCommand(t, "top", "--limit", "100"); strings.Contains(text, "invented") || strings.Count(text, "(unknown)") != 2 {
		t.Error(text)
	}
}

// testCrash kills the leader, which owns a session with a client.
func (s *scenario) testCrash(t *testing.T) {
	st, err := s.cluster.Status(t.Context())
	rig.Must(t, err)
	leader := s.cluster.Node(st.Leader)
	session, err := s.openSession(t.Context(), "survivor", "", leader.Name)
	rig.Must(t, err)
	leader.Process.Kill()
	_, err = session.Call(t.Context(), s.faults.CutMethod, nil)
	rig.Must(t, err)
	rig.Must(t, s.startAgain(t.Context(), leader))

	r := runJSON[admin.Report](t, s, "report", "crash")
	if last := r.Restarts[len(r.Restarts)-1]; last.Node != leader.Name || last.Stop != admin.StopCrash || last.FromVersion != "v2" {
		t.Errorf("%+v", last)
	}
	if !slices.ContainsFunc(r.Failovers, func(f admin.FailoverReport) bool {
		return f.Node == leader.Name && f.ElectionUS > 0 && f.TookUS >= f.ElectionUS
	}) {
		t.Errorf("no failover of %s with an election: %+v", leader.Name, r.Failovers)
	}
}
