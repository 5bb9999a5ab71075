package tutorials

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

const loginsPageWordsMax = 1500

func readPage(t *testing.T, path string) string {
	text, err := os.ReadFile(filepath.Join(root, "docs", path))
	rig.Must(t, err)
	return string(text)
}

func TestLoginsPageIsShort(t *testing.T) {
	if words := len(strings.Fields(readPage(t, "operations/logins.md"))); words > loginsPageWordsMax {
		t.Errorf("the page has %d words, and may have %d", words, loginsPageWordsMax)
	}
}

// systemCommands stand in for those that need root. This systemctl runs the installed unit's command with its variables.
const systemCommands = `
sudo() { "$@"; }
useradd() { :; }
chown() { :; }
make() { test -x bin/baton; }
systemctl() {
	if [ "$1" = stop ]; then
		kill $(cat $ROOT/pid)
		flock $ROOT/running true
		return
	fi
	unit() { sed -n "s/^$1=//p" $ROOT/etc/systemd/system/baton.service | sed "s#/\(etc\|var\)/#$ROOT&#"; }
	(
		set -a; export $(unit Environment); . $(unit EnvironmentFile)
		flock 9
		exec $(unit ExecStart)
	) >>$ROOT/node.log 2>&1 9>$ROOT/running &
	echo $! >$ROOT/pid
}
`

// loginsRun follows docs/operations/logins.md. Each machine is a directory, with an address on loopback.
type loginsRun struct {
	t      *testing.T
	blocks []string
	unused map[string]bool
	// work stands for the clone and for the files that the reader copies between machines.
	work, bucket, subnet string
	roots                map[int]string // by the last number of the address
}

func newLoginsRun(t *testing.T) *loginsRun {
	r := &loginsRun{t: t, unused: map[string]bool{}, work: t.TempDir(), bucket: t.TempDir(), roots: map[int]string{}}
	r.subnet = fmt.Sprintf("127.%d.%d.", 1+rand.N(250), rand.N(250))
	for _, m := range codeBlock.FindAllStringSubmatch(readPage(t, "operations/logins.md"), -1) {
		if slices.Contains([]string{"sh", "haproxy", "yaml"}, m[1]) {
			r.blocks, r.unused[m[2]] = append(r.blocks, m[2]), true
		}
	}
	for _, name := range []string{"bin", "deploy"} {
		dir, err := filepath.Abs(filepath.Join(root, name))
		rig.Must(t, err)
		rig.Must(t, os.Symlink(dir, filepath.Join(r.work, name)))
	}
	return r
}

// block returns the only block of the page that has a text.
func (r *loginsRun) block(text string) string {
	r.t.Helper()
	found := slices.DeleteFunc(slices.Clone(r.blocks), func(b string) bool { return !strings.Contains(b, text) })
	if len(found) != 1 {
		r.t.Fatalf("%d blocks have %q", len(found), text)
	}
	delete(r.unused, found[0])
	return found[0]
}

func (r *loginsRun) shell(machine int, script string) *exec.Cmd {
	dir := r.roots[machine]
	adapt := strings.NewReplacer(
		"NAME=n1 IP=10.0.0.1", fmt.Sprintf("NAME=n%d IP=%s%d", machine, r.subnet, machine),
		"10.0.0.", r.subnet,
		"s3://backups/shop", r.bucket,
		"-g baton", "",
		"/etc/ssl/certs", "/etc/ssl/certs",
		"/etc/ssl", r.work,
		"/etc/", dir+"/etc/",
		"/var/", dir+"/var/",
		"/usr/", dir+"/usr/",
	)
	cmd := command(r.t, "sh", "-ec", systemCommands+adapt.Replace(script))
	cmd.Dir = r.work
	cmd.Env = append(os.Environ(), "ROOT="+dir, "XDG_STATE_HOME="+dir+"/var/lib", "PATH="+dir+"/usr/local/bin:"+os.Getenv("PATH"))
	cmd.Env = append(cmd.Env, "NO_PROXY=*", "JOURNAL_STREAM=0:0")
	return cmd
}

// run runs a block on a machine, and returns its output. The first of values replaces the block's "…".
func (r *loginsRun) run(machine int, text string, values ...string) string {
	r.t.Helper()
	return run(r.t, r.shell(machine, strings.ReplaceAll(r.block(text), "…", append(values, "none")[0])))
}

func (r *loginsRun) spawn(script string) {
	cmd := r.shell(1, script)
	rig.Must(r.t, cmd.Start())
	r.t.Cleanup(func() { _ = cmd.Wait() })
}

func (r *loginsRun) awaitStatus(text string) {
	r.t.Helper()
	await(r.t, text, func() (string, bool) {
		out, _ := r.shell(1, "baton status").Output()
		return string(out), strings.Contains(string(out), text)
	})
}

func (r *loginsRun) setUp(machine int) {
	dir := r.t.TempDir()
	r.roots[machine] = dir
	rig.Must(r.t, os.MkdirAll(dir+"/var/lib", 0o700))
	rig.KeepLogs(r.t, dir)
	r.t.Cleanup(func() { killNode(dir) })
	r.run(machine, "make build")
	r.run(machine, "web.crt web.key /etc")
	r.run(machine, "BATON_WEB=true")
}

// killNode stands for the loss of the machine whose files are in dir.
func killNode(dir string) {
	_ = exec.Command("sh", "-c", "cd $0; flock -n running true || kill -9 $(cat pid); flock running true", dir).Run()
}

func lastWord(text string) string {
	words := strings.Fields(text)
	return words[len(words)-1]
}

func (r *loginsRun) startCluster() {
	r.run(1, "BATON_INIT=true")
	token := lastWord(r.run(1, "--role join --nodes 2"))
	if pending := run(r.t, r.shell(1, "baton token list --kind join")); strings.Contains(pending, "start of") {
		r.t.Errorf("the first node has written a join token to the journal:\n%s", pending)
	}
	r.run(2, "BATON_JOIN_TOKEN", token)
	r.run(3, "BATON_JOIN_TOKEN", token)
	r.awaitThreeNodes()
}

func (r *loginsRun) awaitThreeNodes() {
	if out := r.run(1, "--nodes 3"); !strings.Contains(out, "survives the loss of 1") {
		r.t.Fatal(out)
	}
}

// site is the URL of a web server.
type site string

// startSite runs examples/logins with the page's variables, and then those of more.
func (r *loginsRun) startSite(token, more string) site {
	addr := rig.FreeAddr(r.t)
	r.spawn(strings.ReplaceAll(r.block("export BATON_TOKEN"), "…", token) + more + " exec ./shop -addr " + addr)
	rig.Await(r.t, "the site", func() error {
		_, err := http.Head("http://" + addr)
		return err
	})
	return site("http://" + addr)
}

func (s site) logIn(t *testing.T, user string) *http.Cookie {
	t.Helper()
	resp, err := http.Post(string(s)+"/login?user="+user, "", nil)
	rig.Must(t, err)
	defer resp.Body.Close()
	if len(resp.Cookies()) == 0 {
		t.Fatalf("%s cannot log in: %s", user, resp.Status)
	}
	return resp.Cookies()[0]
}

func (s site) expect(t *testing.T, when string, cookie *http.Cookie, status int) {
	t.Helper()
	req, err := http.NewRequest(http.MethodGet, string(s)+"/me", nil)
	rig.Must(t, err)
	req.AddCookie(cookie)
	resp, err := http.DefaultClient.Do(req)
	rig.Must(t, err)
	defer resp.Body.Close()
	if resp.StatusCode != status {
		t.Fatalf("%s, the status is %d, want %d", when, resp.StatusCode, status)
	}
}

// TestLoginsPage runs each command of docs/operations/logins.md, with a site of scs. A directory stands for the bucket.
func TestLoginsPage(t *testing.T) {
	if testing.Short() || os.Getenv("BATON_TUTORIALS") == "" {
		t.Skip("takes a minute: make test-tutorials")
	}
	r := newLoginsRun(t)
	run(t, command(t, "go", "build", "-o", filepath.Join(r.work, "shop"), root+"/examples/logins"))
	r.run(0, "/CN=baton-web-ca")
	r.run(0, "subjectAltName")
	for machine := 1; machine <= 3; machine++ {
		r.setUp(machine)
	}
	r.startCluster()

	old := r.startSite(lastWord(r.run(1, "create shop-1")), "")
	ada, bob := old.logIn(t, "ada"), old.logIn(t, "bob")
	if out := r.run(2, "logins list"); strings.Count(out, "\n") != 2 {
		t.Errorf("Ada's logins are:\n%s", out)
	}
	token := lastWord(r.run(1, "create shop-2"))
	shop := r.startSite(token, "")
	r.run(1, "revoke shop-1")
	shop.expect(t, "after the rotation", ada, http.StatusOK)
	old.expect(t, "with the revoked token", ada, http.StatusInternalServerError)
	if out := r.run(3, "--role dashboard"); !strings.Contains(out, "site shop had 1 request refused") {
		t.Errorf("the status is:\n%s", out)
	}
	t.Run("balancer and alerts", func(t *testing.T) { r.checkNeighbours(t, token, ada) })

	r.run(1, "snapshot keygen")
	r.run(1, "backup-to=")
	r.awaitStatus("moment that can be restored")
	r.run(1, "verify --restore")
	r.run(2, "logins end shop")
	shop.expect(t, "after the theft", ada, http.StatusUnauthorized)

	killNode(r.roots[3])
	shop.expect(t, "without a node", bob, http.StatusOK)
	r.awaitStatus("leave --dead n3")
	join := lastWord(r.run(1, "leave --dead"))
	r.setUp(3)
	r.run(3, "BATON_JOIN_TOKEN", join)
	r.awaitThreeNodes()

	killNode(r.roots[2])
	killNode(r.roots[3])
	r.run(1, "systemctl stop")
	r.setUp(2)
	r.setUp(3)
	r.run(1, "snapshot restore")
	r.startCluster()
	replacement := regexp.MustCompile(`baton_\w+`).FindString(r.run(1, "create shop-3"))
	shop.expect(t, "with the token of the former cluster", bob, http.StatusInternalServerError)
	shop = r.startSite(replacement, "")
	shop.expect(t, "after the restore", bob, http.StatusUnauthorized)
	shop.expect(t, "after a new login", shop.logIn(t, "bob"), http.StatusOK)
	for block := range r.unused {
		t.Errorf("this block has not run:\n%s", block)
	}
}

// checkNeighbours tries the page's configurations of HAProxy and Prometheus.
func (r *loginsRun) checkNeighbours(t *testing.T, token string, cookie *http.Cookie) {
	for name, text := range map[string]string{"haproxy.cfg": "listen baton", "prometheus.yml": "rule_files"} {
		rig.Must(t, os.WriteFile(filepath.Join(r.work, name), []byte(strings.ReplaceAll(r.block(text), "10.0.0.", r.subnet)), 0o600))
	}
	run(t, r.shell(1, "cp deploy/alerts.yaml .; promtool check config prometheus.yml; curl -fsS 10.0.0.2:7402/metrics | grep baton_logins"))
	if _, err := exec.LookPath("haproxy"); err != nil {
		t.Skip(err)
	}
	r.spawn("exec haproxy -f haproxy.cfg")
	r.startSite(token, "BATON_NODES=https://10.0.0.9:7400").expect(t, "through the balancer", cookie, http.StatusOK)
}
