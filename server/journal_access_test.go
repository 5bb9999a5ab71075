package server_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// heldTaskMux has the method "start". Its task passes two steps and a sleep, and is then held because it fails before them.
func heldTaskMux() *handlers.Mux {
	mux := handlers.KV()
	var hasCharged atomic.Bool
	task := handlers.Task(mux, "checkout", func(t *handlers.TaskCtx, _ string) (string, error) {
		if hasCharged.Load() {
			return "", errors.New("confidential error")
		}
		_, _ = handlers.Step(t, "charge", func(context.Context, string) (string, error) { return "confidential receipt", nil })
		_, _ = handlers.Step(t, "coupon", func(context.Context, string) (string, error) {
			return "", handlers.Permanent(errors.New("confidential coupon"))
		})
		hasCharged.Store(true)
		return "", handlers.Sleep(t, "cool-off", time.Millisecond)
	}, func(*handlers.Tx, string, error) error { return nil })
	mux.Handle("start", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, task.Start(tx, "") })
	return mux
}

// TestWhoSeesStepsOfTask: clients and back ends see nothing of a task's journal. Viewers of the dashboard and of the
// metrics see no values.
func TestWhoSeesStepsOfTask(t *testing.T) {
	t.Parallel()
	mux := heldTaskMux()
	c := startCluster(t, testcluster.Options{Edit: func(_ int, cfg *server.Config) {
		cfg.Web = &server.Web{}
		cfg.Mux = mux
	}})
	ctx, operator := rig.Context(t), c.Admin()
	s, err := c.Client().Open(ctx, baton.OpenOptions{ID: "s"})
	rig.Must(t, err)
	_, err = s.Call(ctx, "start", nil)
	rig.Must(t, err)
	rig.Eventually(t, "the hold", func() bool {
		info, err := operator.Session(ctx, "s")
		return err == nil && info.FailedWork == 1
	})
	journal := wire.Journal("checkout", "")

	t.Run("client", func(t *testing.T) {
		read, err := proto.Marshal(&wire.Read{Collection: journal, Limit: 10})
		rig.Must(t, err)
		if reply, err := s.Query(ctx, wire.ReadMethod, read); err == nil {
			t.Errorf("a query has read %q", reply.Payload)
		}
		if reply, err := s.Call(ctx, wire.ReadMethod, read); err == nil {
			t.Errorf("a call has read %q", reply.Payload)
		}
		reply, err := s.Query(ctx, wire.OutputMethod, []byte(`{"task":"checkout"}`))
		if err != nil || !strings.Contains(string(reply.Payload), `"outputs":[]`) {
			t.Errorf("the task's output is %s: %v", reply.Payload, err)
		}
	})
	t.Run("back end", func(t *testing.T) {
		token, _, err := operator.CreateAPIToken(ctx, admin.APITokenRequest{Name: "shop", Role: admin.RoleBackend, Permission: "internal"})
		rig.Must(t, err)
		for path, want := range map[string]string{
			"collections":            "[]",
			"collections/" + journal: `"code"`,
			"queries/baton.read":     "bad_request",
			"keys/step:charge":       "key_not_found",
		} {
			if got := getAs(t, token, "http://"+c.User[0]+"/v1/sessions/s/"+path); !strings.Contains(got, want) {
				t.Errorf("%s returns %s", path, got)
			}
		}
	})
	token, _, err := operator.CreateAPIToken(ctx, admin.APITokenRequest{Name: "viewer", Role: admin.RoleDashboard})
	rig.Must(t, err)
	view := func(path string) (bodies string) { // of all nodes
		for _, n := range c.Nodes {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil)
			r.Header.Set("Authorization", "Bearer "+token)
			n.HTTPHandler().ServeHTTP(w, r)
			bodies += w.Body.String()
		}
		return bodies
	}
	t.Run("dashboard", func(t *testing.T) {
		body := view("/dashboard/api/session?id=s")
		for _, want := range []string{
			`"state":"held"`,
			`"hold_reason":"the code fails before the step \"charge\", which the task has reached before"`,
			`{"number":1,"kind":"step","name":"charge","outcome":"done"}`,
		} {
			if !strings.Contains(body, want) || strings.Contains(body, "confidential") {
				t.Errorf("want %s and no value: %s", want, body)
			}
		}
	})
	t.Run("metrics", func(t *testing.T) {
		for _, outcome := range []string{"waited", "held"} {
			counted := regexp.MustCompile(fmt.Sprintf(`baton_task_attempts_total{.*outcome=%q.*} [1-9]`, outcome))
			rig.Eventually(t, "an attempt that has "+outcome, func() bool { return counted.MatchString(view("/metrics")) })
		}
	})
}
