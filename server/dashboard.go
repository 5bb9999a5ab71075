package server

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server/dashboard"
	"github.com/baton-cluster/baton/server/internal/operator"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker/admission"
)

// dashboardTimeout bounds the work for one request of the dashboard.
const dashboardTimeout = 10 * time.Second

// newDashboard returns the dashboard of the HTTP port.
func newDashboard(
	o *operator.Operator,
	findToken func(hash []byte) (*wire.APIToken, error),
	gate *admission.CallerGate,
	log *slog.Logger,
) http.Handler {
	return dashboard.Handler(dashboard.RequireToken(dashboard.API(operator.NewViewer(o), dashboardTimeout), findToken, gate, log))
}

// findAPIToken returns the valid API token with a hash, or nil. While there is a leader it reads the
// local state only, so that an unauthenticated client causes no log entry. A node without a leader may have missed
// a token: before it denies one it waits for a quorum, and returns UNAVAILABLE if there is none.
func (n *Node) findAPIToken(hash []byte) (t *wire.APIToken, err error) {
	if err := n.stale.confirmForOperator(n.ctx); err != nil {
		return nil, err
	}
	find := func(st *state.Reader) { t, err = st.APITokenByHash(hash), st.Cells().CheckServing() }
	n.cluster.FSM().View(find)
	if leader, _ := n.cluster.Leader(); t != nil || err != nil || leader != "" {
		return t, err
	}
	if err = n.worker.Router().CatchUp(n.ctx); err == nil {
		n.cluster.FSM().View(find)
	}
	return t, err
}
