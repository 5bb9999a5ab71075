// Package recorded opens what users of each release have stored: the data directories of a cluster of two cells, its backups,
// and an export. record.sh makes those recordings with the release's own code, so the files that it copies use only what all
// releases have.
package recorded

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/cli"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

const (
	root = "../.."
	// With envNode the test's program is a node, and with envCommand it is the command baton.
	envNode    = "RECORDED_NODE"
	envCommand = "RECORDED_COMMAND"
	// bucket is the target of the continuous backup. It stands for the folder chainDir, so that no recording holds a path.
	bucket   = "s3://recorded"
	chainDir = "chain"
)

// cells has the name of each node's cell.
var cells = []string{"first", "second"}

func TestMain(m *testing.M) {
	if text := os.Getenv(envNode); text != "" {
		if err := runNode(text); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if os.Getenv(envCommand) != "" {
		cli.Main(handlers.KV())
		return
	}
	m.Run()
}

type nodeSettings struct {
	Dir, Name, Cell   string
	User, Mgmt, Redis string
	Join              []string
	ClockOffset       time.Duration
	Moved             map[string]string // the present address for each management address of the recording
}

// forwardingNetwork leads from the nodes' recorded addresses to their present ones. Cells find each other only by the addresses
// that they know, and those ports may be in use here.
type forwardingNetwork struct {
	env.OSNetwork
	moved map[string]string
}

func (n forwardingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.OSNetwork.Dial(ctx, cmp.Or(n.moved[addr], addr))
}

// shiftedClock shows another date than the machine's clock.
type shiftedClock struct {
	env.OSClock
	offset time.Duration
}

func (c shiftedClock) Wall() time.Time { return time.Now().Add(c.offset) }

// runNode serves until the standard input ends, and then stops gracefully.
func runNode(settings string) error {
	var s nodeSettings
	if err := json.Unmarshal([]byte(settings), &s); err != nil {
		return err
	}
	n, err := server.Open(context.Background(), server.Config{
		Name: s.Name, Cell: s.Cell, Data: filepath.Join(s.Dir, s.Name), PKI: filepath.Join(s.Dir, "pki"),
		UserAddr: s.User, MgmtAddr: s.Mgmt, Redis: server.Redis{Addr: s.Redis}, Web: &server.Web{}, Join: s.Join, Expect: 1,
		Profile: "local", Mux: newMux(), Authorize: server.Anyone, Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
		DiskBudget: 1 << 30, RedisBudget: 1 << 20, TaskGrace: -1, TrustClocks: true,
		Clock: shiftedClock{offset: s.ClockOffset}, Network: forwardingNetwork{moved: s.Moved},
		OpenBucket: func(string, string) (backup.Target, error) { return backup.Folder(filepath.Join(s.Dir, chainDir)), nil },
	})
	if err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
	return n.Shutdown(context.Background())
}

// order is the state of a workflow, which testdata/app.ts and testdata/app.py have too. Its step draws a receipt, and it then
// waits for an approval. Its result has the receipt, so it shows whether the step has run again.
type order struct {
	Receipt string `json:"receipt"`
	Shipped string `json:"shipped"`
}

func newMux() *handlers.Mux {
	type none struct{}
	mux, items, paid := handlers.KV(), handlers.List[[]byte]("items"), baton.Method[string, none]("paid")
	mux.Handle("append", func(tx *handlers.Tx, item []byte) ([]byte, error) {
		_, err := items.Append(tx, item)
		return nil, err
	})
	mux.HandleRead("first", func(v *handlers.View, _ []byte) ([]byte, error) {
		item, _, err := items.Get(v, 1)
		return item, err
	})
	run := func(t *handlers.TaskCtx, _ none) (string, error) {
		receipt, err := handlers.Step(t, "charge", func(context.Context, string) (string, error) { return rand.Text(), nil })
		if err != nil {
			return "", err
		}
		if _, err := handlers.Commit(t, "paid", paid, receipt); err != nil {
			return "", err
		}
		answer, _, err := handlers.WaitFor[string](t, "approval", 30*24*time.Hour)
		return receipt + " " + answer, err
	}
	checkout := handlers.Task(mux, "checkout", run, func(tx *handlers.Tx, result string, _ error) error {
		return tx.Put("shipped", []byte(cmp.Or(result, "failed")))
	})
	handlers.Handle(mux, paid, func(tx *handlers.Tx, receipt string) (none, error) { return none{}, tx.Put("receipt", []byte(receipt)) })
	mux.Handle("place", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, checkout.Start(tx, none{}) })
	mux.Handle("approve", func(tx *handlers.Tx, _ []byte) ([]byte, error) { return nil, checkout.Resolve(tx, "approval", "yes") })
	mux.HandleRead("state", func(v *handlers.View, _ []byte) ([]byte, error) {
		receipt, _ := v.Get("receipt")
		shipped, _ := v.Get("shipped")
		return json.Marshal(order{string(receipt), string(shipped)})
	})
	return mux
}

// process is a program that ends with its standard input.
type process struct {
	*exec.Cmd
	input io.Closer
}

// cluster has one node in each cell. Its folder holds their data directories, their certificates and the backups.
type cluster struct {
	t           *testing.T
	dir         string
	clockOffset time.Duration
	settings    []nodeSettings
	nodes       []process
	admin       *admin.Client
}

func newCluster(t *testing.T, dir string, clockOffset time.Duration) *cluster {
	c := &cluster{t: t, dir: dir, clockOffset: clockOffset}
	rig.KeepLogs(t, dir)
	join := []string{rig.FreeAddr(t), rig.FreeAddr(t)}
	for i, cell := range cells {
		c.settings = append(c.settings, nodeSettings{
			Dir: dir, Name: fmt.Sprint("n", i+1), Cell: cell, User: rig.FreeAddr(t), Mgmt: join[i], Redis: rig.FreeAddr(t),
			Join: join, ClockOffset: clockOffset,
		})
	}
	return c
}

func (c *cluster) now() time.Time { return time.Now().Add(c.clockOffset) }
func (c *cluster) pki() string    { return filepath.Join(c.dir, "pki") }
func (c *cluster) url() string    { return "http://" + c.settings[0].User }

// launch starts a program, whose output goes to the log of that name. It is killed when the test ends.
func (c *cluster) launch(name string, vars []string, args ...string) process {
	log, err := os.OpenFile(filepath.Join(c.dir, name+".log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	rig.Must(c.t, err)
	defer log.Close()
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), vars...), log, log
	input, err := cmd.StdinPipe()
	rig.Must(c.t, err)
	rig.Must(c.t, cmd.Start())
	p := process{cmd, input}
	c.t.Cleanup(p.kill)
	return p
}

func (p process) kill() {
	_ = p.Process.Kill()
	_ = p.Wait()
}

func (p process) stop(t *testing.T) {
	rig.Must(t, p.input.Close())
	rig.Must(t, p.Wait())
}

// start starts the nodes, and returns when both cells serve.
func (c *cluster) start() {
	c.nodes = []process{c.launchNode(c.settings[0]), c.launchNode(c.settings[1])}
	c.connect()
	c.awaitCells()
}

func (c *cluster) launchNode(s nodeSettings) process {
	text, err := json.Marshal(s)
	rig.Must(c.t, err)
	return c.launch(s.Name, []string{envNode + "=" + string(text)}, os.Args[0])
}

func (c *cluster) connect() {
	rig.Await(c.t, "an operator's connection", func() (err error) {
		c.admin, err = admin.Dial(rig.Context(c.t), admin.Config{Addrs: []string{c.settings[0].Mgmt}, PKI: c.pki()})
		return err
	})
	operator := c.admin
	c.t.Cleanup(func() { _ = operator.Close() })
}

func (c *cluster) awaitCells() {
	c.awaitStatus("both cells respond", func(st admin.Status) bool {
		return len(st.Cells) == len(cells) && st.Cells[0].Reachable && st.Cells[1].Reachable
	})
	for _, cell := range cells {
		c.awaitHealth(cell)
	}
}

func (c *cluster) awaitHealth(cell string) {
	rig.Await(c.t, "the health of cell "+cell, func() error { return c.checkHealth(cell) })
}

// checkHealth accepts that no app runs yet, and that the backup of a copied directory is halted.
func (c *cluster) checkHealth(cell string) error {
	st, err := c.admin.InCell(cell).Status(rig.Context(c.t))
	if err != nil {
		return err
	}
	serves := func(n admin.NodeStatus) bool {
		isFaulty := slices.ContainsFunc(n.Faults, func(f admin.Fault) bool { return f.Code != admin.FaultNoApp })
		return n.Reachable && n.State == "active" && n.Suspicion == "" && !isFaulty
	}
	if st.Leader == "" || !slices.ContainsFunc(st.Nodes, serves) {
		return errors.New(st.WhyUnhealthy(1))
	}
	return nil
}

func (c *cluster) awaitStatus(what string, holds func(admin.Status) bool) {
	c.t.Helper()
	rig.Await(c.t, what, func() error {
		st, err := c.admin.Status(rig.Context(c.t))
		if err == nil && !holds(st) {
			err = fmt.Errorf("level %d, %q, backup %+v", st.FeatureLevel, st.WhyUnhealthy(len(cells)), st.Backup)
		}
		return err
	})
}

// run runs a command of baton in the cluster's folder, and returns its output.
func (c *cluster) run(args ...string) string {
	c.t.Helper()
	program, err := os.Executable()
	rig.Must(c.t, err)
	cmd := exec.CommandContext(rig.Context(c.t), program, args...)
	cmd.Dir, cmd.Env = c.dir, []string{envCommand + "=1", "BATON_ADDR=" + c.settings[0].Mgmt, "BATON_PKI=" + c.pki()}
	var problems strings.Builder
	cmd.Stderr = &problems
	out, err := cmd.Output()
	if err != nil {
		c.t.Fatalf("baton %s: %v\n%s%s", strings.Join(args, " "), err, out, &problems)
	}
	return strings.TrimSpace(string(out))
}

// The interpreters of the SDKs, and the files that show that an SDK is ready.
const (
	python        = root + "/bin/python-env/bin/python"
	pythonPath    = "PYTHONPATH=" + root + "/sdk/python/src"
	pythonTools   = root + "/bin/python-env/tools"
	typescriptSDK = root + "/sdk/typescript/dist/index.js"
)

// hasSDK reports whether this machine can run the programs of a language. A recording needs all.
func hasSDK(t *testing.T, language string) bool {
	path, isExternal := map[string]string{"typescript": typescriptSDK, "python": pythonTools}[language]
	if _, err := os.Stat(path); isExternal && err != nil {
		if os.Getenv(envRecordCluster) != "" {
			t.Fatal(err)
		}
		fmt.Printf("SKIPPED: the recorded data of the SDK for %s: %v\n", language, err)
		return false
	}
	return true
}

// startApps starts the workflow's apps, and returns the languages that have one.
func (c *cluster) startApps(token string) (languages []string) {
	vars := []string{"BATON_NODES=" + c.url(), "BATON_APP_TOKEN=" + token, pythonPath}
	for language, args := range map[string][]string{"typescript": {"node", "testdata/app.ts"}, "python": {python, "testdata/app.py"}} {
		if hasSDK(c.t, language) {
			c.launch(language, vars, args...)
			languages = append(languages, language)
		}
	}
	return append(languages, "go")
}
