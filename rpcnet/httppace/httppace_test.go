package httppace

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

func TestHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		served := 0
		h := Handler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served++ }), 10)
		for end := time.Now().Add(3 * time.Second); served < 1000 && time.Now().Before(end); {
			h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil))
		}
		if served < 39 || served > 41 {
			t.Errorf("%d requests were served in three seconds", served)
		}
	})
}
