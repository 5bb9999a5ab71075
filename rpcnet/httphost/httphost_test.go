package httphost

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestGuard(t *testing.T) {
	guard := RequireTrustedHost(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), "node-1:7402", ":7402")
	for host, want := range map[string]int{
		"127.0.0.1:7402": 200, "[::1]:7402": 200, "[::1]": 200, "10.0.0.1": 200, "LocalHost:1": 200, "Node-1": 200, "": 200,
		"other.example:7402": 403, "localhost.example": 403, "127.0.0.1.example": 403, "node-1.example": 403, ":7402": 403,
	} {
		w := httptest.NewRecorder()
		guard.ServeHTTP(w, &http.Request{Host: host})
		if w.Code != want {
			t.Errorf("host %q: status %d, want %d", host, w.Code, want)
		}
	}
}
