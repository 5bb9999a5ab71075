package server

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/baton-cluster/baton/internal/node/admission"
	"github.com/baton-cluster/baton/internal/observe/dashboard"
	"github.com/baton-cluster/baton/internal/operator"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
)

// dashboardTimeout bounds the work for one request of the dashboard.
const dashboardTimeout = 10 * time.Second

// newDashboard returns the dashboard of the HTTP port. It checks tokens against the local state
// only, so that a stranger causes no log entry.
func newDashboard(o *operator.Operator, view func(func(*store.Reader)), gate *admission.Gate, log *slog.Logger) http.Handler {
	findToken := func(hash []byte) (t *wire.APIToken, err error) {
		view(func(st *store.Reader) { t, err = st.APITokenByHash(hash), st.Cells().CheckServing() })
		return t, err
	}
	return dashboard.Handler(dashboard.RequireToken(dashboard.API(operator.NewViewer(o), dashboardTimeout), findToken, gate, log))
}
