package server_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// dashboardMux has the method "fill", which gives a session more keys than are listed, an alarm and
// a task. All their contents are the text "confidential".
func dashboardMux(taskStarted chan<- struct{}) *handlers.Mux {
	mux := handlers.NewMux()
	mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return nil })
	task := handlers.Task(mux, "export", func(t *handlers.TaskCtx, _ string) (string, error) {
		taskStarted <- struct{}{}
		<-t.Done()
		return "", t.Err()
	}, func(*handlers.Tx, string, error) error { return nil })
	handlers.Handle(mux, baton.Method[string, bool]("fill"), func(tx *handlers.Tx, text string) (bool, error) {
		for i := range admin.SessionKeysMax + 1 {
			if err := tx.Put(fmt.Sprintf("k%03d", i), []byte(text)); err != nil {
				return false, err
			}
		}
		if err := tx.SetRecurringAlarm("remind", time.Now().Add(time.Hour), time.Minute, []byte(text)); err != nil {
			return false, err
		}
		return true, task.WithKey("pdf").Start(tx, text)
	})
	return mux
}

func TestDashboard(t *testing.T) {
	ctx, taskStarted := rig.Context(t), make(chan struct{}, 16)
	c := startCluster(t, testcluster.Options{Mux: func() *handlers.Mux { return dashboardMux(taskStarted) }})
	operator := c.Admin()
	createToken := func(role string) string {
		text, _, err := operator.CreateAPIToken(ctx, admin.APITokenRequest{Name: role, Role: role})
		rig.Must(t, err)
		return text
	}
	token := createToken(admin.RoleDashboard)
	handlers := make([]http.Handler, len(c.Nodes))
	for i, n := range c.Nodes {
		handlers[i] = n.HTTPHandler()
	}
	// expect sends a request, such as "GET api/status", to each node, and returns the last body.
	expect := func(t *testing.T, status int, token, request string) (body string) {
		t.Helper()
		method, path, _ := strings.Cut(request, " ")
		for _, h := range handlers {
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, "/dashboard/"+path, nil)
			if token != "" {
				r.Header.Set("Authorization", "Bearer "+token)
			}
			h.ServeHTTP(w, r)
			body = w.Body.String()
			if w.Code != status || !strings.Contains(w.Header().Get("Content-Security-Policy"), "default-src 'none'") {
				t.Fatalf("%s: status %d, want %d: %v %s", request, w.Code, status, w.Header(), body)
			}
		}
		return body
	}
	s, err := c.Client(c.User...).Open(ctx, baton.OpenOptions{ID: "doc:1"})
	rig.Must(t, err)
	_, err = baton.Method[string, bool]("fill").Call(ctx, s, "confidential")
	rig.Must(t, err)
	<-taskStarted
	reads := []string{"status", "top?window=5m", "report?window=1h", "jobs", "sessions?prefix=doc", "session?id=doc:1"}

	t.Run("only its own tokens", func(t *testing.T) {
		expect(t, http.StatusOK, "", "GET ")
		for _, wrong := range []string{"", "guess", createToken(admin.RoleBackend), createToken(admin.RoleApp)} {
			for _, path := range reads {
				expect(t, http.StatusUnauthorized, wrong, "GET api/"+path)
			}
		}
		expect(t, http.StatusUnauthorized, "", "GET api/status?token="+token)
		for _, req := range []admin.APITokenRequest{{Prefix: "doc:"}, {Permission: "listen"}} {
			req.Name, req.Role = "narrow", admin.RoleDashboard
			if _, _, err := operator.CreateAPIToken(ctx, req); err == nil {
				t.Errorf("the dashboard would ignore a restriction of %+v", req)
			}
		}
	})
	t.Run("no changes and no values", func(t *testing.T) {
		for _, path := range reads {
			body := expect(t, http.StatusOK, token, "GET api/"+path)
			if strings.Contains(body, "confidential") || strings.Contains(body, "Y29uZmlkZW50aWFs") {
				t.Errorf("%s returns a value: %s", path, body)
			}
		}
		expect(t, http.StatusMethodNotAllowed, token, "POST api/status")
		expect(t, http.StatusNotFound, token, "GET api"+admin.MethodReadSession.Path)
		expect(t, http.StatusBadRequest, token, "GET api/top?window=7m")
		expect(t, http.StatusBadRequest, token, "GET api/top?window=5m&by=x")
	})
	t.Run("session", func(t *testing.T) {
		var got struct {
			Session admin.SessionInfo
			History admin.Explanation
			Clients admin.ClientList
		}
		rig.Must(t, json.Unmarshal([]byte(expect(t, http.StatusOK, token, "GET api/session?id=doc:1")), &got))
		if got.Clients.Total != 1 || len(got.History.Acts) != 0 {
			t.Errorf("clients %+v, acts %+v", got.Clients, got.History.Acts)
		}
		contents := got.Session.Contents
		if len(contents.Keys) != admin.SessionKeysMax || contents.KeyCount != admin.SessionKeysMax+1 ||
			contents.Keys[0] != (admin.KeySize{Key: "k000", Bytes: 12}) {
			t.Errorf("%d of %d keys, first %+v", len(contents.Keys), contents.KeyCount, contents.Keys[0])
		}
		if a := contents.Alarms; len(a) != 1 || a[0].Name != "remind" || a[0].EveryUS != 60e6 || a[0].DueInUS <= 0 ||
			a[0].DueInUS > 3600e6 {
			t.Errorf("alarms: %+v", a)
		}
		if l := contents.Tasks; len(l) != 1 || l[0].Name != "export" || l[0].Key != "pdf" || l[0].State != admin.TaskRunning ||
			l[0].Node != got.Session.Owner {
			t.Errorf("tasks: %+v", l)
		}
	})
	t.Run("refusals", func(t *testing.T) {
		if _, err := c.Client(c.User...).Resume(ctx, "doc:1", make([]byte, 32)); baton.CodeOf(err) != baton.CodeBadSecret {
			t.Fatalf("a wrong secret: %v", err)
		}
		var top admin.Top
		rig.Must(t, json.Unmarshal([]byte(expect(t, http.StatusOK, token, "GET api/top?window=15m")), &top))
		if top.Refusals["bad_secret"] == 0 || top.Timeline[len(top.Timeline)-1].RefusalsPerS == 0 {
			t.Errorf("%+v", top)
		}
	})
	t.Run("revoked", func(t *testing.T) {
		_, err := operator.RevokeAPIToken(ctx, admin.RoleDashboard)
		rig.Must(t, err)
		expect(t, http.StatusUnauthorized, token, "GET api/status")
	})
	rig.Must(t, s.Destroy(ctx)) // ends the task
}
