package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
)

var logBytesMetric = regexp.MustCompile(`(?m)^baton_log_bytes_total (\S+)`)

// logMeter reads how many bytes one node has appended to its log.
type logMeter struct {
	node *admin.Client
	url  string
}

func (m logMeter) read(t *testing.T, ctx context.Context) float64 {
	_, err := m.node.Limits(ctx) // returns when the node has all committed entries
	rig.Must(t, err)
	resp, err := http.Get(m.url)
	rig.Must(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	rig.Must(t, err)
	n, err := strconv.ParseFloat(string(logBytesMetric.FindSubmatch(text)[1]), 64)
	rig.Must(t, err)
	return n
}

// TestLongChat: the last turn of a long chat writes no more log than the second. Each turn has 30 KB.
func TestLongChat(t *testing.T) {
	turns := 1000
	if testing.Short() {
		turns = 40 // more than fit the keys of a session
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	model := httptest.NewServer(&standIn{tokens: 10, padding: 2000})
	defer model.Close()
	t.Setenv("OPENAI_BASE_URL", model.URL)
	t.Setenv(runAsAgent, "1")
	nodes, err := localcluster.New("", t.TempDir(), 0)
	rig.Must(t, err)
	defer nodes.Close()
	ports, err := localcluster.FindPorts(0)
	rig.Must(t, err)
	metrics := localcluster.HostPort(ports[0].Mgmt)
	nodes.Nodes[0].Args = append(nodes.Nodes[0].Args, "--http", metrics)
	rig.Must(t, nodes.Run(ctx))
	operator, err := admin.Dial(ctx, admin.Config{Addrs: nodes.MgmtAddrs()[:1], PKI: nodes.PKI})
	rig.Must(t, err)
	defer operator.Close()
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: nodes.UserAddrs(0), PKI: nodes.PKI})
	rig.Must(t, err)
	defer client.Close()
	s, err := client.Open(ctx, baton.OpenOptions{})
	rig.Must(t, err)
	idle := make(chan struct{}, 1)
	s.OnPush(func(p baton.Push) {
		if now, ok, _ := Changed.Decode(p); ok && now == Idle {
			idle <- struct{}{}
		}
	})

	meter, cost := logMeter{operator, "http://" + metrics + "/metrics"}, map[int]float64{}
	for turn := 1; turn <= turns; turn++ {
		isMeasured := turn == 2 || turn == turns
		if isMeasured {
			cost[turn] = -meter.read(t, ctx)
		}
		_, err := Ask.Call(ctx, s, strings.Repeat("why? ", 2000))
		rig.Must(t, err)
		select {
		case <-idle:
		case <-ctx.Done():
			t.Fatalf("turn %d did not end", turn)
		}
		if isMeasured {
			cost[turn] += meter.read(t, ctx)
		}
	}
	t.Logf("turn 2 wrote %.0f bytes of log, and turn %d wrote %.0f", cost[2], turns, cost[turns])
	if cost[2] < 30_000 || cost[turns] > 1.1*cost[2] {
		t.Error("the log does not grow by the same amount in each turn")
	}
	first, err := Earlier.Query(ctx, s, 3)
	rig.Must(t, err)
	end, err := Look.Query(ctx, s, none{})
	rig.Must(t, err)
	want(t, "messages", end.Last, int64(2*turns))
	want(t, "the last answer", end.Messages[len(end.Messages)-1].Content, first[1].Content)
}
