package web

import (
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/baton-cluster/baton/test/rig"
)

// deadlineRecorder notes the write deadlines that a handler sets.
type deadlineRecorder struct {
	http.ResponseWriter
	set []time.Time
}

func (d *deadlineRecorder) SetWriteDeadline(t time.Time) error {
	d.set = append(d.set, t)
	return nil
}

// TestHTTP2RequestMayWait: the server's write deadline would reset the stream of a call that waits for a failover.
func TestHTTP2RequestMayWait(t *testing.T) {
	g, err := New(
		Config{Now: time.Now, Log: slog.New(slog.DiscardHandler), Handlers: map[string]http.Handler{"/v1/": http.NotFoundHandler()}},
	)
	rig.Must(t, err)
	for path, want := range map[string]int{"/v1/sessions": 1, "/baton.js": 0} {
		r, w := httptest.NewRequest(http.MethodGet, path, nil), &deadlineRecorder{ResponseWriter: httptest.NewRecorder()}
		r.ProtoMajor, r.TLS = 2, &tls.ConnectionState{}
		g.withHandlers(g.handler()).ServeHTTP(w, r)
		if len(w.set) != want || want > 0 && !w.set[0].IsZero() {
			t.Errorf("%s: the deadlines %v were set", path, w.set)
		}
	}
}
