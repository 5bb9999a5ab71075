package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
)

// checkDashboard sends the requests of the page to the dashboard of a cluster of three nodes.
func checkDashboard(t *testing.T, a *admin.Client) {
	t.Helper()
	h := localDashboard(a, 10*time.Second)
	get := func(host, path string, want int) []byte {
		t.Helper()
		r := httptest.NewRequest(http.MethodGet, "http://"+host+path, nil)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		body, _ := io.ReadAll(w.Body)
		if w.Code != want || len(body) == 0 {
			t.Errorf("http://%s%s: status %d, want %d\n%s", host, path, w.Code, want, body)
		}
		return body
	}
	for _, path := range []string{"/", "/main.js", "/api/top?window=5m", "/api/report?window=5m", "/api/jobs", "/api/sessions"} {
		get("[::1]:7480", path, http.StatusOK)
		get("other.example", path, http.StatusForbidden)
	}
	get("localhost", "/api/session?id=unknown", http.StatusNotFound)
	var st admin.Status
	if err := json.Unmarshal(get("127.0.0.1:7480", "/api/status", http.StatusOK), &st); err != nil || len(st.Nodes) != 3 {
		t.Errorf("the dashboard shows %+v, %v", st, err)
	}
}
