package install

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/lab/checker"
	"github.com/baton-cluster/baton/lab/demo"
	"github.com/baton-cluster/baton/test/resp"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	sessions = 360
	// callInterval is the pause between two calls of a session.
	callInterval = time.Second
	// callTimeout is long, because Kubernetes and the nodes compete for the processors.
	callTimeout = 30 * time.Second
)

// service is the cluster as a client in the release's namespace reaches it.
var service = demo.Target{MgmtAddrs: []string{"baton:7401"}, UserAddrs: []string{"baton:7400"}, PKI: "/run/pki", Timeout: 10 * time.Second}

const (
	helmInstall = "install baton deploy/helm/baton -f test/install/testdata/values.yaml"
	helmUpgrade = "upgrade baton deploy/helm/baton --reuse-values --set "
)

// prepareChart starts Kubernetes with the release's image and the Secret that the chart needs.
func prepareChart(t *testing.T) {
	startKubernetes(t)
	importImage(t, "baton:release", "/run/release/baton", "/usr/local/bin/baton")
	t.Cleanup(func() {
		out, _ := tryShell(
			"kubectl get pods -o wide; kubectl get events --field-selector type=Warning; cp -r /var/log/pods /var/log/last-pods",
		)
		if t.Failed() {
			t.Log(out)
		}
		// The runtime removes a container's control groups, which would outlive the namespaces.
		_, _ = tryShell("helm uninstall baton; kubectl wait pods --all --for delete --timeout 2m")
	})

	shell(t, `baton pki init /run/pki; cd /run
		kubectl create secret generic baton-pki --from-file=pki/ca.crt --from-file=pki/ca.key --from-file=pki/cluster.key`)
}

// TestHelm follows docs/operations/kubernetes.md, under load.
func TestHelm(t *testing.T) {
	enterSandbox(t)
	prepareChart(t)
	importImage(t, "own:next", dist+"/next", "/app/server")
	release := decode[struct{ Version string }](t, shell(t, "baton version --json")).Version
	step := func(command string, pods int, version string) {
		t.Helper()
		shell(t, "helm "+command+" --wait --timeout 4m")
		t.Logf("helm %s: %s", command, awaitBalanced(t, pods, version))
	}
	shell(t, "kubectl create secret generic baton-redis --from-literal=password=secret")
	step(helmInstall+" --set redis.enabled=true", 3, release)
	shell(t, "kubectl exec baton-0 -- baton status | grep 'does not survive the loss of zone east'")
	shell(t, "kubectl get --raw /api/v1/namespaces/default/services/baton-web:web/proxy/baton.js")
	shell(t, "kubectl apply --dry-run=server -f deploy/kubernetes-restore.yaml")
	askAgent := startShop(t)
	askAgent("AUTH secret", "OK")
	askAgent("SET sess:1 ada EX 3600", "OK")

	stopLoad := startLoad(t, "/run/ledger")
	step(helmUpgrade+"replicas=6", 6, release)
	step(helmUpgrade+"replicas=3", 3, release)
	step(helmUpgrade+"replicas=6", 6, release) // on the volumes of the nodes that were forgotten
	step(helmUpgrade+"replicas=3", 3, release)
	step(helmUpgrade+"image.repository=localhost/own,image.tag=next", 3, "next")
	step("rollback baton", 3, release)
	stopLoad()
	askAgent("GET sess:1", "ada")
	askAgent("DEL sess:1", "1")

	t.Log(shell(t, "baton verify --addr baton:7401 --pki /run/pki --ledger /run/ledger"))
}

// startShop starts the page's pod, with an idle program for its application. It returns a function that sends a command to the
// pod's agent, always over the same connection.
func startShop(t *testing.T) (ask func(command, want string)) {
	importImage(t, "shop:release", strings.TrimSpace(shell(t, "readlink -f $(command -v catatonit)")), "/shop", "-P")
	t.Cleanup(func() { _, _ = tryShell("kubectl delete pod shop") })
	shell(t, `sed -n '/^apiVersion/,/SESSIONS_URL/p' docs/operations/kubernetes.md |
		sed 's/registry.example.com/localhost/; s/VERSION/release/' | kubectl apply -f -`)
	awaitShell(t, "kubectl logs shop -c baton-agent | grep 'serves Redis clients' && kubectl wait pod/shop --for condition=Ready")
	awaitShell(t, "kubectl get endpointslices -l kubernetes.io/service-name=baton-redis | grep 6379")
	spawn(t, "port-forward", "kubectl port-forward shop 6380")
	var agent *resp.Conn
	await(t, func() error {
		conn, err := net.Dial("tcp", "127.0.0.1:6380")
		agent = resp.NewConn(conn)
		return err
	})
	return func(command, want string) {
		t.Helper()
		if got, err := agent.Do(strings.Fields(command)...); got != want {
			t.Fatalf("%s: got %q, %v; want %q", command, got, err, want)
		}
	}
}

// TestHelmCells adds a cell and removes it again, under load. No pod of the first cell restarts.
func TestHelmCells(t *testing.T) {
	enterSandbox(t)
	prepareChart(t)
	step := func(command string, cells int) (firstPods string) {
		t.Helper()
		shell(t, "helm "+command+" --wait --timeout 4m")
		await(t, func() error {
			return service.CallAdmin(t.Context(), func(ctx context.Context, a *admin.Client) error {
				st, err := a.Cells(ctx)
				if err == nil && (!st.Settled || len(st.Cells) != cells || st.Cells[0].Slots != 4096/cells) {
					err = fmt.Errorf("want %d balanced cells, have %+v", cells, st)
				}
				return err
			})
		})
		t.Logf("helm %s:\n%s", command, shell(t, "kubectl exec baton-0 -- baton cells"))
		return shell(t, "kubectl get pods baton-0 baton-1 baton-2 -o jsonpath='{..containerStatuses..containerID}'")
	}
	before := step(helmInstall, 1)
	stopLoad := startLoad(t, "/run/ledger")
	step(helmUpgrade+"cells=2", 2)
	awaitShell(t, `test "$(kubectl get pdb -o jsonpath='{..expectedPods}')" = "3 3"`)
	if after := step(helmUpgrade+"cells=1", 1); after != before {
		t.Errorf("the first cell's containers were %s, and are %s", before, after)
	}
	shell(t, "kubectl delete pvc -l app.kubernetes.io/instance=baton,baton-cell=c1 --timeout 2m")
	stopLoad()
	if claims := shell(t, "kubectl get pvc -o name"); len(strings.Fields(claims)) != 3 {
		t.Errorf("the volumes that are left: %s", claims)
	}
	t.Log(shell(t, "baton verify --addr baton:7401 --pki /run/pki --ledger /run/ledger"))
}

// awaitBalanced waits until the cluster is healthy, has exactly the given number of nodes, all of
// the given version, and each node has at least 70 % of its share of the sessions. It returns the
// nodes' sessions as a text.
func awaitBalanced(t *testing.T, pods int, version string) (summary string) {
	t.Helper()
	await(t, func() error {
		var st admin.Status
		if err := service.CallAdmin(t.Context(), func(ctx context.Context, a *admin.Client) (err error) {
			st, err = a.Status(ctx)
			return err
		}); err != nil {
			return err
		}
		ok := st.Healthy && len(st.Nodes) == pods
		var counts []string
		for _, n := range st.Nodes {
			ok = ok && n.Version == version && n.Sessions >= st.Sessions.Total/pods*7/10
			counts = append(counts, fmt.Sprintf("%s=%d", n.Name, n.Sessions))
		}
		slices.Sort(counts)
		summary = strings.Join(counts, " ")
		if !ok {
			return fmt.Errorf("want %d nodes of version %s, have %s: %s", pods, version, summary, st.WhyUnhealthy(0))
		}
		if voters := slices.Sorted(slices.Values(voterNames(st))); !slices.Equal(voters, []string{"baton-0", "baton-1", "baton-2"}) {
			return fmt.Errorf("the voters are %v", voters)
		}
		return nil
	})
	if restarts := shell(t, "kubectl get pods -o jsonpath='{..containerStatuses..restartCount}'"); strings.Trim(restarts, "0 ") != "" {
		t.Errorf("containers have restarted: %s", restarts)
	}
	return summary
}

// startLoad increments a counter in each session until stop is called, and then saves the ledger.
// A call that fails, or that returns another sum than the number of calls, fails the test.
func startLoad(t *testing.T, ledgerFile string) (stop func()) {
	ledger := checker.NewLedger()
	pool, err := demo.OpenPool(t.Context(), service, demo.PoolOptions{Sessions: sessions, Conns: 4, Ledger: ledger, Keep: true})
	rig.Must(t, err)
	var (
		callers  sync.WaitGroup
		stopping atomic.Bool
		mu       sync.Mutex
		calls    int
		longest  time.Duration
	)
	for _, s := range pool.Sessions {
		callers.Go(func() {
			for want := int64(1); !stopping.Load(); want++ {
				begun := time.Now()
				if err := increment(ledger, s, want); err != nil {
					t.Errorf("session %s: %v", s.ID(), err)
					return
				}
				mu.Lock()
				calls, longest = calls+1, max(longest, time.Since(begun))
				mu.Unlock()
				time.Sleep(callInterval)
			}
		})
	}
	stop = sync.OnceFunc(func() {
		stopping.Store(true)
		callers.Wait()
		pool.Close()
		rig.Must(t, ledger.Save(ledgerFile))
		t.Logf("%d calls; the longest took %v", calls, longest)
	})
	t.Cleanup(stop)
	return stop
}

func increment(ledger *checker.Ledger, s *baton.Session, want int64) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return ledger.RunAndRecord(s.ID(), checker.KindIncr, func() (int64, baton.Reply, error) {
		got, reply, err := s.Incr(ctx, checker.KeyCounter, 1)
		if err == nil && got != want {
			err = fmt.Errorf("the counter is %d after %d calls", got, want)
		}
		return got, reply, err
	})
}
