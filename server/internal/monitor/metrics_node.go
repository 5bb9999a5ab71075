package monitor

import (
	"cmp"
	"runtime/debug"
	"strconv"
	"sync"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/store/state"
)

var (
	metricBuild = newMetricDesc(
		"build_info",
		"Always 1. The labels name this node and its build, with the highest feature level that the build supports.",
		"node",
		"version",
		"commit",
		"feature_level",
	)
	metricFeatureLevel = newMetricDesc("feature_level", "The cluster's feature level, as this node has applied it.")
	metricLag          = newMetricDesc(
		"replication_lag_entries",
		"Entries of the leader's log that a follower lacks. Only the leader has it.",
		"follower",
	)
	metricBrokenLinks = newMetricDesc(
		"broken_links",
		"Nodes to whose port (management or user) this node cannot connect. That includes nodes that are down.",
		"port",
	)
	metricGatewayConns = newMetricDesc(
		"gateway_connections",
		"Connections of clients now, by protocol: quic, relay, websocket or redis.",
		"gateway",
	)
)

// buildCommit returns the revision that the program was built from, or "" if it is unknown.
var buildCommit = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				return s.Value
			}
		}
	}
	return ""
})

func (m *Monitor) collectBuild(to sink) {
	to.gauge(metricBuild, 1, m.cfg.Name, m.cfg.Version, buildCommit(), strconv.Itoa(int(wire.FeatureLevel)))
}

// collectReplication reports the feature level, and on the leader the lag of each follower.
func (src *Sources) collectReplication(to sink) {
	lags, byName := src.Group.Stats().FollowerLags, map[string]uint64{}
	src.View(func(s *state.Reader) {
		to.gauge(metricFeatureLevel, float64(s.FeatureLevel()))
		for id, lag := range lags {
			name := cmp.Or(s.Worker(id).GetName(), id) // a node that lost its data shares the name with its former server
			byName[name] = max(byName[name], lag)
		}
	})
	for name, lag := range byName {
		to.gauge(metricLag, float64(lag), name)
	}
}

func (src *Sources) collectLinks(to sink) {
	to.gauge(metricBrokenLinks, float64(len(src.BrokenLinks())), admin.PortManagement)
	to.gauge(metricBrokenLinks, float64(len(src.UserPort.BlockedNodes())), admin.PortUser)
}

// gatewayProtocols maps the values of the label "gateway" to the protocols of the user port.
var gatewayProtocols = map[string]string{"quic": rpcnet.ALPNUser, "relay": rpcnet.ALPNRelay, "websocket": "websocket"}

func (src *Sources) collectGateways(to sink) {
	conns := src.UserPort.ConnCountsByProtocol()
	for gateway, protocol := range gatewayProtocols {
		to.gauge(metricGatewayConns, float64(conns[protocol]), gateway)
	}
}
