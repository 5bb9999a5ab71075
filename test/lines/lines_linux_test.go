package lines

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
	"github.com/baton-cluster/baton/test/rig/testcluster"
)

// hangLimit bounds one client's work, which takes a minute on the slow line.
const hangLimit = 150 * time.Second

type condition struct {
	name string
	shape
	hasBalancer bool
	// fault, if set, strikes twice: while the client only reads, and while it calls and sends.
	fault func(*line)
	// staysConnected is set if the client must not reconnect.
	staysConnected bool
}

var conditions = []condition{
	{name: "64kbit", shape: shape{bitsPerSecond: 64_000}, staysConnected: true},
	{name: "600ms", shape: shape{delay: 300 * time.Millisecond}, staysConnected: true},
	{name: "loss", shape: shape{delay: 5 * time.Millisecond, loss: 0.1}},
	{name: "light-loss", shape: shape{delay: 5 * time.Millisecond, loss: 0.05}},
	{name: "address", fault: (*line).changeAddress},
	{name: "balancer", hasBalancer: true, fault: (*line).loseNode},
}

// A client is a program that does the work of runGoClient, and prints the same lines. A back end runs runBackEnd instead.
type client struct {
	name, scheme string
	command      []string
}

const (
	backEndWithSocket    = "socket"
	backEndWithoutSocket = "no-socket"
)

func isBackEnd(name string) bool { return name == backEndWithSocket || name == backEndWithoutSocket }

var clients = []client{
	{"quic", "", os.Args[:1]},
	{"url", "http://", os.Args[:1]},
	{"page", "http://", []string{"node", "page.mjs"}},
	{backEndWithSocket, "http://", os.Args[:1]},
	{backEndWithoutSocket, "http://", os.Args[:1]},
}

func TestMain(m *testing.M) {
	switch name, nodes := os.Getenv("LINES_CLIENT"), strings.Split(os.Getenv("LINES_NODES"), ","); {
	case name == "":
		m.Run()
	case isBackEnd(name):
		runBackEnd(nodes, os.Getenv("LINES_TOKEN"), name == backEndWithSocket)
	default:
		runGoClient(nodes, os.Getenv("LINES_PKI"))
	}
}

// TestEachClientOnEachLine checks that no call, reply or message is lost or doubled, and that a line which is only slow
// causes no reconnect.
func TestEachClientOnEachLine(t *testing.T) {
	if os.Getenv("BATON_LINES") == "" {
		t.Skip("it needs a network namespace: run make test-lines")
	}
	ip(t, "link set lo up")
	var mgmtAddrs []string
	for i := range nodeCount {
		mgmtAddrs = append(mgmtAddrs, fmt.Sprintf("10.9.0.%d:7401", i+1))
		ip(t, "address add 10.9.0.%d/32 dev lo", i+1)
	}
	cluster := testcluster.Start(t, testcluster.Options{Mux: newMux, Edit: func(i int, cfg *server.Config) {
		cfg.UserAddr, cfg.Web, cfg.Profile = userAddr(i+1), &server.Web{}, "wan"
		cfg.MgmtAddr, cfg.Join = mgmtAddrs[i], mgmtAddrs
		cfg.AllowPlaintext = true
	}})
	cluster.Mgmt = mgmtAddrs
	token, _, err := cluster.Admin().CreateAPIToken(t.Context(), admin.APITokenRequest{Name: "site"})
	rig.Must(t, err)
	env := []string{"LINES_PKI=" + cluster.PKI, "LINES_TOKEN=" + token}
	var rows sync.WaitGroup // they mostly wait, so -parallel must not limit them
	for i, condition := range conditions {
		for k, client := range clients {
			rows.Go(func() {
				t.Run(condition.name+"/"+client.name, func(t *testing.T) { runRow(t, i*len(clients)+k, condition, client, env) })
			})
		}
	}
	rows.Wait()
}

func runRow(t *testing.T, number int, condition condition, client client, env []string) {
	runtime.LockOSThread() // the thread ends with this goroutine, and its namespace with it
	line := enterLine(t, number, condition)
	nodes := []string{client.scheme + userAddr(1), client.scheme + userAddr(2), client.scheme + userAddr(3)}
	if condition.hasBalancer {
		nodes = []string{client.scheme + userAddr(balancerHost)}
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, client.command[0], client.command[1:]...)
	cmd.Env = append([]string{"LINES_CLIENT=" + client.name, "LINES_NODES=" + strings.Join(nodes, ",")}, env...)
	out, err := cmd.StdoutPipe()
	rig.Must(t, err)
	cmd.Stderr = cmd.Stdout
	in, err := cmd.StdinPipe()
	rig.Must(t, err)
	rig.Must(t, cmd.Start())
	began := time.Now()
	var said []string
	for lines := bufio.NewScanner(out); lines.Scan(); {
		t.Logf("%5.1f s: %s", time.Since(began).Seconds(), lines.Text())
		said = append(said, lines.Text())
		if lines.Text() != "halfway" {
			continue
		}
		if condition.fault != nil {
			condition.fault(line)
		}
		_, _ = fmt.Fprintln(in) // Wait reports a client that has failed
	}
	rig.Must(t, cmd.Wait())
	if isBackEnd(client.name) {
		isNear := condition.delay < 250*time.Millisecond // a dial takes two round trips, and a back end allows it a second
		if client.name == backEndWithSocket && isNear && !slices.Contains(said, "used the socket") {
			t.Error("the back end has not used its socket")
		}
		return
	}
	if condition.staysConnected && slices.Contains(said, "reconnected") {
		t.Error("the client has reconnected")
	}
	for _, want := range []string{"offline true", "reconnected", "offline false"} {
		if condition.hasBalancer && !slices.Contains(said, want) {
			t.Errorf("the client has not said %q", want)
		}
	}
}
