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

// lookAt asks the dashboard of a cluster for what its page asks for.
func lookAt(t *testing.T, a *admin.Client) dashboardCluster {
	t.Helper()
	h := dashboard{a, 10 * time.Second}.handler()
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
	for _, path := range []string{"/", "/dashboard.js", "/page.css"} {
		get("[::1]:7480", path, http.StatusOK)
		get("stranger.example", path, http.StatusForbidden)
	}
	get("localhost", "/session?id=unknown", http.StatusBadGateway)
	var out dashboardCluster
	if err := json.Unmarshal(get("127.0.0.1:7480", "/cluster", http.StatusOK), &out); err != nil {
		t.Fatal(err)
	}
	return out
}
