package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// restateSystem is three restate-server nodes and restate.ts. Logs and partitions have two replicas,
// so that a write is on two disks before it is acknowledged, as in Baton. Timing has its defaults.
type restateSystem struct {
	programs localcluster.Programs
	nodes    []restateNode
	app      *localcluster.Process
}

type restateNode struct {
	peerPort, adminPort, ingressPort int
	process                          *localcluster.Process
}

func (r *restateSystem) start(ctx context.Context, dir string) error {
	programs, _ := filepath.Glob("node_modules/@restatedev/restate-server-*/bin/restate-server")
	if len(programs) == 0 {
		return errors.New("restate-server is not installed: run make bench-peers")
	}
	ports, err := findPorts(3*localcluster.Size + 1)
	if err != nil {
		return err
	}
	appPort := ports[0]
	for p := range slices.Chunk(ports[1:], 3) {
		r.nodes = append(r.nodes, restateNode{peerPort: p[0], adminPort: p[1], ingressPort: p[2]})
	}
	for i := range r.nodes {
		log := filepath.Join(dir, fmt.Sprintf("n%d.log", i+1))
		if r.nodes[i].process, err = r.programs.Start(log, r.nodeSettings(i, dir), programs[0]); err != nil {
			return err
		}
	}
	// By default the SDK logs each call.
	settings := []string{"PORT=" + strconv.Itoa(appPort), "RESTATE_LOGGING=WARN"}
	if r.app, err = counter.StartScript(ctx, &r.programs, filepath.Join(dir, "app.log"), "restate.ts", settings...); err != nil {
		return err
	}
	return harness.Retry(ctx, 250*time.Millisecond, func(ctx context.Context) error {
		deployment := fmt.Sprintf(`{"uri":%q}`, loopbackURL(appPort))
		_, err := counter.SendJSON(
			ctx,
			http.DefaultClient,
			http.MethodPost,
			loopbackURL(r.nodes[0].adminPort)+"/deployments",
			http.Header{},
			deployment,
		)
		return err
	})
}

// nodeSettings returns the environment variables of node i.
func (r *restateSystem) nodeSettings(i int, dir string) []string {
	var peers []string
	for _, n := range r.nodes {
		peers = append(peers, strconv.Quote(loopbackURL(n.peerPort)))
	}
	env := []string{"DO_NOT_TRACK=1"}
	for name, value := range map[string]any{
		"DISABLE_TELEMETRY":          true,
		"LOG_FILTER":                 "warn",
		"BASE_DIR":                   dir,
		"CLUSTER_NAME":               "comparison",
		"NODE_NAME":                  fmt.Sprintf("n%d", i+1),
		"FORCE_NODE_ID":              i + 1,
		"AUTO_PROVISION":             i == 0,
		"DEFAULT_REPLICATION":        2,
		"DEFAULT_NUM_PARTITIONS":     *partitions,
		"METADATA_CLIENT__ADDRESSES": "[" + strings.Join(peers, ",") + "]",
		"LISTEN_MODE":                "tcp",
		"BIND_IP":                    localcluster.Host,
		"ADVERTISED_HOST":            localcluster.Host,
		"BIND_PORT":                  r.nodes[i].peerPort,
		"ADMIN__BIND_PORT":           r.nodes[i].adminPort,
		"INGRESS__BIND_PORT":         r.nodes[i].ingressPort,
	} {
		env = append(env, fmt.Sprintf("RESTATE_%s=%v", name, value))
	}
	return env
}

func (r *restateSystem) endpoints() (endpoints []counter.Endpoint) {
	for _, n := range r.nodes {
		endpoints = append(endpoints, counter.Endpoint{URLPrefix: loopbackURL(n.ingressPort) + "/counter/", URLSuffix: "/add"})
	}
	return endpoints
}

func (r *restateSystem) meters() []harness.Meter {
	var nodes []int
	for _, n := range r.nodes {
		nodes = append(nodes, n.process.PID())
	}
	return []harness.Meter{harness.ProcessorMeter("node", nodes...), harness.ProcessorMeter("app", r.app.PID())}
}

// findLeader chooses the first node. Restate has a leader for each partition, and spreads them over
// its nodes.
func (r *restateSystem) findLeader(context.Context) (kill func(), err error) {
	return r.nodes[0].process.Kill, nil
}

func (r *restateSystem) close() { r.programs.Close() }
