package backup_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/seaweed"
)

const (
	batonProgram = "../../bin/baton"
	bucket       = "backups"
	// hangLimit bounds each wait.
	hangLimit = 90 * time.Second
)

// freePorts returns n different TCP ports.
func freePorts(t *testing.T, n int) (ports []int) {
	for range n {
		ports = append(ports, int(netip.MustParseAddrPort(rig.FreeAddr(t)).Port()))
	}
	return ports
}

// process is a program that runs until kill is called or the test ends.
type process struct {
	log  string // the file with its output
	kill func()
}

func startProcess(t *testing.T, program string, args ...string) process {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	rig.Must(t, err)
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Stdout, cmd.Stderr = log, log
	rig.Must(t, cmd.Start())
	p := process{log.Name(), sync.OnceFunc(func() { _, _ = cmd.Process.Kill(), cmd.Wait() })}
	t.Cleanup(func() {
		p.kill()
		out, _ := os.ReadFile(p.log)
		if t.Failed() {
			t.Logf("%s:\n%s", program, out[max(len(out)-2000, 0):])
		}
	})
	return p
}

// runBaton runs a command, and decodes its JSON into out unless that is nil.
func runBaton(out any, args ...string) error {
	var stderr strings.Builder
	cmd := exec.Command(batonProgram, append(args, "--json")...)
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%v: %w: %s%s", args, err, stdout, &stderr)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(stdout, out)
}

// store is an S3 server that requires credentials and has one bucket. Its client and addr reach it directly, and
// endpoint is the URL of its proxy.
type store struct {
	process
	minio.Core
	addr     string
	proxy    *proxy
	endpoint string
}

// startStore starts MinIO if BATON_BACKUP is "minio", and otherwise SeaweedFS. It puts the credentials into the
// environment.
func startStore(t *testing.T) *store {
	ports := freePorts(t, seaweed.Ports)
	addr := localcluster.HostPort(ports[0])
	client, err := seaweed.NewClient(addr)
	rig.Must(t, err)
	s := &store{Core: minio.Core{Client: client}, addr: addr}
	if os.Getenv("BATON_BACKUP") == "minio" {
		t.Setenv("MINIO_ROOT_USER", seaweed.AccessKey)
		t.Setenv("MINIO_ROOT_PASSWORD", seaweed.SecretKey)
		t.Setenv("MINIO_KMS_SECRET_KEY", "test:"+base64.StdEncoding.EncodeToString(make([]byte, 32)))
		t.Setenv("MINIO_BROWSER", "off")
		t.Setenv("MINIO_UPDATE", "off")
		s.process = startProcess(t, "minio", "server", t.TempDir(), "--address", addr, "--certs-dir", t.TempDir())
	} else {
		args, err := seaweed.Prepare(t.TempDir(), [seaweed.Ports]int(ports))
		rig.Must(t, err)
		s.process = startProcess(t, "weed", args...)
	}
	s.proxy, s.endpoint = startProxy(t, addr)
	rig.Await(t, "the store", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
		defer cancel()
		return seaweed.MakeBucket(ctx, client, bucket)
	})
	t.Setenv("AWS_ACCESS_KEY_ID", seaweed.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", seaweed.SecretKey)
	return s
}

// prometheus is the address of a Prometheus with the rules of deploy/alerts.yaml.
type prometheus string

func startPrometheus(t *testing.T, targets []string) prometheus {
	dir, addr := t.TempDir(), localcluster.HostPort(freePorts(t, 1)[0])
	rules, err := filepath.Abs("../../deploy/alerts.yaml")
	rig.Must(t, err)
	config := filepath.Join(dir, "prometheus.yaml")
	rig.Must(t, os.WriteFile(config, fmt.Appendf(nil, `
global: { scrape_interval: 1s, evaluation_interval: 1s }
rule_files: [%q]
scrape_configs: [{ job_name: baton, static_configs: [{ targets: ["%s"] }] }]
`, rules, strings.Join(targets, `", "`)), 0o600))
	startProcess(t, "prometheus", "--config.file", config, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", addr)
	return prometheus(addr)
}

// awaitSeries waits until a query returns a number of series.
func (p prometheus) awaitSeries(t *testing.T, want int, query string) {
	t.Helper()
	rig.Await(t, query, func() error {
		resp, err := http.Get("http://" + string(p) + "/api/v1/query?query=" + url.QueryEscape(query))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		var body struct {
			Status string
			Data   struct{ Result []any }
		}
		if err := json.NewDecoder(resp.Body).Decode(&body); err != nil || body.Status != "success" || len(body.Data.Result) != want {
			return fmt.Errorf("got %+v, %v; want %d series", body, err, want)
		}
		return nil
	})
}
