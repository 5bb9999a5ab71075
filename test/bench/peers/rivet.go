package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/bench/counter"
	"github.com/baton-cluster/baton/test/bench/harness"
	"github.com/baton-cluster/baton/test/seaweed"
)

const (
	rivetToken  = "comparison"
	rivetBucket = "rivet"
	// rivetAllowHTTP lets the engine use a bucket without TLS.
	rivetAllowHTTP = "AWS_ALLOW_HTTP=true"
)

// rivetWorkerID finds the id under which an instance stores data. Only its log tells that id.
var rivetWorkerID = regexp.MustCompile(`worker_id=(\S+)`)

// rivetSystem is three instances of rivet-engine, the bucket that they need, and rivet.ts. Each partition is on all
// three, and a write is on two disks before it is acknowledged. Timing has its defaults. Balancing is off, because it
// would choose the number of partitions.
type rivetSystem struct {
	programs   localcluster.Programs
	nodes      []rivetNode
	store, app *localcluster.Process
}

type rivetNode struct {
	gatewayPort, peerPort, metricsPort int
	config, log                        string // files
	process                            *localcluster.Process
}

func (r *rivetSystem) start(ctx context.Context, dir string) error {
	programs, _ := filepath.Glob("node_modules/@rivetkit/engine-cli-*/rivet-engine")
	if len(programs) == 0 {
		return errors.New("rivet-engine is not installed: run make bench-peers")
	}
	ports, err := findPorts(seaweed.Ports + 3*(localcluster.Size+1))
	if err != nil {
		return err
	}
	if err := r.startStore(ctx, dir, [seaweed.Ports]int(ports)); err != nil {
		return err
	}
	var configured []rivetNode // the last one is for the command that provisions, which also listens
	for p := range slices.Chunk(ports[seaweed.Ports:], 3) {
		name := filepath.Join(dir, fmt.Sprintf("n%d", len(configured)+1))
		n := rivetNode{gatewayPort: p[0], peerPort: p[1], metricsPort: p[2], config: name + ".json", log: name + ".log"}
		if err := n.writeConfig(name, loopbackURL(ports[0])); err != nil {
			return err
		}
		configured = append(configured, n)
	}
	for _, n := range configured[:localcluster.Size] {
		if n.process, err = r.programs.Start(n.log, []string{rivetAllowHTTP}, programs[0], "--config", n.config); err != nil {
			return err
		}
		r.nodes = append(r.nodes, n)
	}
	if err := r.provision(ctx, programs[0], configured[localcluster.Size].config); err != nil {
		return err
	}
	// The app has one connection. It goes to an instance that is never killed, which is the better case for Rivet.
	r.app, err = counter.StartScript(
		ctx,
		&r.programs,
		filepath.Join(dir, "app.log"),
		"rivet.ts",
		"RIVET_ENDPOINT="+loopbackURL(
			r.nodes[1].gatewayPort,
		),
		"RIVET_TOKEN="+rivetToken,
		"RIVET_LOG_LEVEL=warn",
		"RIVET_INSPECTOR_DISABLE=1",
	)
	return err
}

func (r *rivetSystem) startStore(ctx context.Context, dir string, ports [seaweed.Ports]int) error {
	args, err := seaweed.Prepare(dir, ports)
	if err != nil {
		return err
	}
	if r.store, err = r.programs.Start(filepath.Join(dir, "store.log"), nil, append([]string{"weed"}, args...)...); err != nil {
		return err
	}
	client, err := seaweed.NewClient(localcluster.HostPort(ports[0]))
	if err != nil {
		return err
	}
	return harness.Retry(ctx, 250*time.Millisecond, func(ctx context.Context) error {
		return seaweed.MakeBucket(ctx, client, rivetBucket)
	})
}

func (n rivetNode) writeConfig(dataDir, storeURL string) error {
	if err := os.Mkdir(dataDir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(n.config, fmt.Appendf(nil, `{
		"auth": {"admin_token": %[1]q},
		"telemetry": {"enabled": false},
		"guard": {"host": %[2]q, "port": %[3]d},
		"api_peer": {"host": %[2]q, "port": %[4]d, "advertise_address": "%[2]s:%[4]d"},
		"metrics": {"host": %[2]q, "port": %[5]d},
		"storage": {"log_directory": %[6]q, "balancing": {"enabled": false}},
		"object_storage": {"primary": {"s3": {"endpoint": %[7]q, "bucket": %[8]q, "region": "us-east-1", "access_key_id": %[9]q, "secret_access_key": %[10]q}}}
	}`, rivetToken, localcluster.Host, n.gatewayPort, n.peerPort, n.metricsPort, dataDir, storeURL, rivetBucket, seaweed.AccessKey, seaweed.SecretKey), 0o600)
}

// provision creates the partitions, and the pool that the app joins.
func (r *rivetSystem) provision(ctx context.Context, program, config string) error {
	args := []string{"--config", config, "storage", "partition", "provision", "--partitions", strconv.Itoa(*partitions), "--workers"}
	for _, n := range r.nodes {
		id, err := n.awaitWorkerID(ctx)
		if err != nil {
			return err
		}
		args = append(args, id)
	}
	if err := harness.Retry(ctx, 250*time.Millisecond, func(ctx context.Context) error {
		cmd := exec.CommandContext(ctx, program, args...)
		cmd.Env = append(os.Environ(), rivetAllowHTTP)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("creating the partitions: %w: %s", err, out)
		}
		return nil
	}); err != nil {
		return err
	}
	return harness.Retry(ctx, 250*time.Millisecond, func(ctx context.Context) error {
		pool := loopbackURL(r.nodes[0].gatewayPort) + "/pools/default?namespace=default"
		_, err := counter.SendJSON(
			ctx,
			http.DefaultClient,
			http.MethodPut,
			pool,
			http.Header{"Authorization": {"Bearer " + rivetToken}},
			"{}",
		)
		return err
	})
}

func (n rivetNode) awaitWorkerID(ctx context.Context) (id string, err error) {
	err = harness.Retry(ctx, 100*time.Millisecond, func(context.Context) error {
		log, _ := os.ReadFile(n.log)
		match := rivetWorkerID.FindSubmatch(log)
		if match == nil {
			return fmt.Errorf("%s has no worker id: %s", n.log, n.process.Tail(10))
		}
		id = string(match[1])
		return nil
	})
	return id, err
}

func (r *rivetSystem) endpoints() (endpoints []counter.Endpoint) {
	const action = "/gateway/counter/action/add?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-token=" + rivetToken + "&rvt-key="
	for _, n := range r.nodes {
		endpoints = append(endpoints, counter.Endpoint{URLPrefix: loopbackURL(n.gatewayPort) + action, IsAction: true})
	}
	return endpoints
}

func (r *rivetSystem) meters() []harness.Meter {
	var nodes []int
	for _, n := range r.nodes {
		nodes = append(nodes, n.process.PID())
	}
	return []harness.Meter{
		harness.ProcessorMeter("node", nodes...),
		harness.ProcessorMeter("app", r.app.PID()),
		harness.ProcessorMeter("store", r.store.PID()),
	}
}

// findLeader chooses the first instance, which maintains the first partition.
func (r *rivetSystem) findLeader(context.Context) (kill func(), err error) {
	return r.nodes[0].process.Kill, nil
}

func (r *rivetSystem) close() { r.programs.Close() }
