package server_test

import (
	"net/http"
	"net/http/httptest"
	"regexp"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// TestMetricCountsMissingHandlers restores a session with a task that the node's build lacks.
func TestMetricCountsMissingHandlers(t *testing.T) {
	t.Parallel()
	c := startCluster(t, testcluster.Options{Size: 1})
	sample := regexp.MustCompile(`(?m)^baton_handlers_missing\S* (\d+)$`)
	readMetric := func() string {
		w := httptest.NewRecorder()
		c.Nodes[0].HTTPHandler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		match := sample.FindStringSubmatch(w.Body.String())
		if match == nil {
			t.Fatalf("the metric is missing: %s", w.Body)
		}
		return match[1]
	}
	if got := readMetric(); got != "0" {
		t.Errorf("%s handlers are missing before any work", got)
	}

	ctx, operator, id := rig.Context(t), c.Admin(), make([]byte, wire.IDBytes)
	page, err := proto.Marshal(&wire.RestorePage{Timers: []*wire.TimerChange{{Id: wire.TaskTimer("ship", ""), State: &wire.TimerState{}}}})
	rig.Must(t, err)
	ref, err := operator.BeginRestore(ctx, admin.RestoreRequest{ID: "s", Nonce: id, SecretHash: id, TTLUS: wire.TTLNeverUS})
	rig.Must(t, err)
	rig.Must(t, operator.StageRestore(ctx, admin.RestorePage{RestoreRef: ref, Content: page}))
	_, err = operator.EndRestore(ctx, admin.RestoreEnd{RestoreRef: ref, Pages: 1})
	rig.Must(t, err)
	rig.Eventually(t, "one missing handler", func() bool { return readMetric() == "1" })
}
