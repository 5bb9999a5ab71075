package install

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
)

// machine has a network, a host name and a /var/lib of its own.
type machine struct {
	t        *testing.T
	name, ip string
	command  string // the command line of its node
	node     *process
}

func newMachine(t *testing.T, number int) *machine {
	m := &machine{t: t, name: fmt.Sprint("m", number), ip: fmt.Sprint("10.88.0.", 10+number)}
	shell(t, fmt.Sprintf(`
		mkdir /var/lib/%[1]s; ip netns add %[1]s
		ip link add %[1]s master bridge0 up type veth peer name eth0 netns %[1]s
		ip -n %[1]s addr add %[2]s/24 dev eth0; ip -n %[1]s link set eth0 up; ip -n %[1]s link set lo up`, m.name, m.ip))
	return m
}

// wrap returns a command line that runs command on the machine, in a clean environment.
func (m *machine) wrap(command string) string {
	return fmt.Sprintf(
		`ip netns exec %[1]s unshare --uts sh -ec 'hostname %[1]s; mount --bind /var/lib/%[1]s /var/lib; cd /; exec env -i PATH=/run/release %[2]s'`,
		m.name,
		command,
	)
}

func (m *machine) run(command string) string {
	m.t.Helper()
	return strings.TrimSpace(shell(m.t, m.wrap(command)))
}

// start starts the machine's node, or restarts it if command is m.command.
func (m *machine) start(command string) {
	m.command, m.node = command, spawn(m.t, m.name, m.wrap(command))
}

// awaitVoters waits until the machine's command line shows a cluster with exactly these nodes, all
// of them voters, and returns its status.
func (m *machine) awaitVoters(n int) (st admin.Status) {
	m.t.Helper()
	await(m.t, func() error {
		out, err := tryShell(m.wrap("baton status --json"))
		if err != nil {
			return err
		}
		if st = decode[admin.Status](m.t, out); !st.Healthy || len(st.Nodes) != n || len(voterNames(st)) != n {
			return fmt.Errorf("no healthy cluster of %d voters: %s", n, out)
		}
		return nil
	})
	return st
}

func voterNames(st admin.Status) (names []string) {
	for _, n := range st.Nodes {
		if n.Voter {
			names = append(names, n.Name)
		}
	}
	return names
}

// TestFirstCluster follows docs/operations/cluster.md.
func TestFirstCluster(t *testing.T) {
	enterSandbox(t)
	first, second, third := newMachine(t, 1), newMachine(t, 2), newMachine(t, 3)
	v := decode[struct{ Version, Commit string }](t, first.run("baton version --json"))
	if strings.Contains(v.Version, "dev") || v.Commit == "" {
		t.Errorf("the program's version is %+v", v)
	}
	first.start("baton start --init")
	create := strings.TrimSpace(awaitShell(t, "grep -o 'baton token create[^`]*' "+first.node.log)) // a log gets no token
	join := "BATON_JOIN_TOKEN=" + strings.TrimSpace(awaitShell(t, first.wrap(create))) + " baton start --join " + first.ip + ":7401"
	second.start(join)
	third.start(join)
	machines := []*machine{first, second, third}
	for _, m := range machines {
		m.awaitVoters(3)
	}
	cluster := first.awaitVoters(3).ClusterID

	second.run("baton session open --id cart --node m1")
	tally := "" // a mark for each write
	increment := func(m *machine) {
		t.Helper()
		if got := decode[struct{ Value string }](t, m.run("baton session get cart items --json")).Value; got != tally {
			t.Fatalf("the tally is %q, want %q", got, tally)
		}
		tally += "x"
		m.run("baton session put cart items " + tally)
	}
	increment(third)
	for i, m := range machines {
		t.Logf("kill -9 on %s, then the same command line", m.name)
		m.node.kill()
		increment(machines[(i+1)%3])
		m.start(m.command)
		if id := m.awaitVoters(3).ClusterID; id != cluster {
			t.Fatalf("%s is in cluster %s, not in %s", m.name, id, cluster)
		}
	}
	if log, _ := os.ReadFile(first.node.log); strings.Contains(string(log), "BATON_JOIN_TOKEN") {
		t.Errorf("the first node of a complete cluster has printed a token: %s", log)
	}

	t.Log("the first machine is lost, and another replaces it")
	first.node.kill()
	shell(t, "ip link del m1")
	increment(second)
	token := strings.TrimSpace(awaitShell(t, third.wrap("baton token create --role join")))
	fourth := newMachine(t, 4)
	fourth.start("BATON_JOIN_TOKEN=" + token + " baton start --join " + second.ip + ":7401")
	awaitShell(t, "grep 'serves clients' "+fourth.node.log)
	awaitShell(t, fourth.wrap("baton leave --dead m1"))
	fourth.awaitVoters(3)
	fourth.run("baton pki renew /var/lib/baton/pki")

	t.Log("a node restarts although its command line names the lost machine")
	second.node.kill()
	second.start(second.command)
	second.awaitVoters(3)
	increment(fourth)
	fourth.run("baton verify")
}

// TestDebianPackage: the package has the program, and a unit that systemd accepts.
func TestDebianPackage(t *testing.T) {
	requireNamespaces(t)
	if _, err := tryShell("command -v dpkg-deb; command -v systemd-analyze"); err != nil {
		t.Skip("needs dpkg-deb and systemd-analyze")
	}
	root := t.TempDir()
	out := shell(t, `cd `+root+`; dpkg-deb -x $BATON_DIST/baton_*_`+runtime.GOARCH+`.deb .
		usr/bin/baton version >/dev/null; test -f etc/baton/baton.env
		mount --bind usr/bin /usr/local/bin; trap 'umount /usr/local/bin' EXIT
		systemd-analyze verify usr/lib/systemd/system/baton.service 2>&1`)
	if strings.Contains(out, "baton") {
		t.Error(out)
	}
}
