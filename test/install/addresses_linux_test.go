package install

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/test/rig"
)

// site is three machines that were set up by the README's commands.
type site struct {
	t        *testing.T
	machines []*machine
	cluster  string
	tally    string // a mark for each write
}

// newSite lets the second and the third machine join the first, at its address or at its name.
func newSite(t *testing.T, joinsByName bool) *site {
	enterSandbox(t)
	shell(t, "touch /run/hosts; mount --bind /run/hosts /etc/hosts")
	s := &site{t: t, machines: []*machine{newMachine(t, 1), newMachine(t, 2), newMachine(t, 3)}}
	s.publishNames()
	first, host := s.machines[0], s.machines[0].ip
	if joinsByName {
		host = first.name + ".example"
	}
	first.start("baton start --init")
	token := strings.TrimSpace(awaitShell(t, first.wrap("baton token create --role join --nodes 2")))
	for _, m := range s.machines[1:] {
		m.start("BATON_JOIN_TOKEN=" + token + " baton start --join " + host + ":7401")
	}
	s.cluster = first.awaitVoters(3).ClusterID
	first.run("baton session open --id cart")
	s.check()
	return s
}

// publishNames stands for a DHCP server that updates the DNS.
func (s *site) publishNames() {
	hosts := "127.0.0.1 localhost\n"
	for _, m := range s.machines {
		hosts += fmt.Sprintf("%s %s.example\n", m.ip, m.name)
	}
	rig.Must(s.t, os.WriteFile("/run/hosts", []byte(hosts), 0o644))
}

// check waits until each machine sees the same healthy cluster at the present addresses. Each then reads and writes.
func (s *site) check() {
	s.t.Helper()
	for _, m := range s.machines {
		await(s.t, func() error {
			st := m.awaitVoters(3)
			for _, n := range st.Nodes {
				if n.Endpoint.MgmtHost != s.machines[n.Name[1]-'1'].ip {
					return fmt.Errorf("%s knows %s at %s", m.name, n.Name, n.Endpoint.MgmtHost)
				}
			}
			if st.ClusterID != s.cluster {
				s.t.Fatalf("%s is in cluster %s, not in %s", m.name, st.ClusterID, s.cluster)
			}
			return nil
		})
		if got := decode[struct{ Value string }](s.t, m.run("baton session get cart items --json")).Value; got != s.tally {
			s.t.Fatalf("%s reads %q, want %q", m.name, got, s.tally)
		}
		s.tally += "x"
		m.run("baton session put cart items " + s.tally)
	}
}

func (m *machine) loseAddress() { shell(m.t, "ip -n "+m.name+" addr flush dev eth0") }

// assign gives each machine the address 10.88.0.N, unless it has it.
func (s *site) assign(numbers [3]int) {
	for i, m := range s.machines {
		if ip := fmt.Sprint("10.88.0.", numbers[i]); ip != m.ip {
			m.loseAddress()
			m.ip = ip
		}
	}
	s.publishNames()
	for _, m := range s.machines {
		shell(s.t, fmt.Sprintf("ip -n %[1]s addr replace %[2]s/24 dev eth0; ip -n %[1]s neigh flush all", m.name, m.ip))
	}
}

// cutPower kills all nodes, and starts them with their former commands. The machines get addresses only once the nodes wait.
func (s *site) cutPower(numbers [3]int) {
	s.t.Helper()
	s.t.Logf("a power cut, and then the addresses %v", numbers)
	for _, m := range s.machines {
		m.node.kill()
		m.loseAddress()
	}
	for _, m := range s.machines {
		m.start(m.command)
	}
	for _, m := range s.machines {
		awaitShell(s.t, "grep 'waiting for the network' "+m.node.log)
	}
	s.assign(numbers)
	s.check()
}

func (s *site) readdress(numbers [3]int) {
	s.t.Helper()
	s.t.Logf("the running machines get the addresses %v", numbers)
	s.assign(numbers)
	s.check()
}

func TestAnyTwoMachinesReturnAtNewAddresses(t *testing.T) {
	s := newSite(t, false)
	s.cutPower([3]int{11, 12, 13})
	s.cutPower([3]int{11, 13, 12}) // each at the address of another voter
	s.cutPower([3]int{21, 13, 23})
	s.cutPower([3]int{31, 32, 23})
	s.readdress([3]int{31, 42, 43})
	s.readdress([3]int{42, 31, 43})
}

func TestAllMachinesReturnAtNewAddressesIfTheyJoinAName(t *testing.T) {
	s := newSite(t, true)
	s.cutPower([3]int{21, 22, 23})
	s.cutPower([3]int{22, 23, 21})
	s.readdress([3]int{31, 32, 33})
}

func TestSingleMachineReturnsFromItsBridge(t *testing.T) {
	enterSandbox(t)
	m := newMachine(t, 1)
	shell(t, "ip -n m1 link add docker0 up type bridge; ip -n m1 addr add 172.17.0.1/16 dev docker0")
	awaitHost := func(want string) {
		t.Helper()
		await(t, func() error {
			if got := m.awaitVoters(1).Nodes[0].Endpoint.MgmtHost; got != want {
				return fmt.Errorf("the node announces %s, want %s", got, want)
			}
			return nil
		})
	}
	m.loseAddress()
	m.start("baton start --init")
	awaitHost("172.17.0.1")
	shell(t, "ip -n m1 addr add "+m.ip+"/24 dev eth0; ip -n m1 route add default dev eth0")
	awaitHost(m.ip)
	m.loseAddress()
	awaitHost("172.17.0.1")
	shell(t, "ip -n m1 addr add "+m.ip+"/24 dev eth0")
	awaitHost(m.ip)

	// Once another node knows its address, the only voter waits for it.
	token := m.run("baton token create --role join")
	second := newMachine(t, 2)
	second.start("BATON_JOIN_TOKEN=" + token + " baton start --join " + m.ip + ":7401")
	awaitShell(t, "grep -q "+second.ip+" /var/lib/m1/baton/cluster.json")
	m.node.kill()
	m.loseAddress()
	m.start(m.command)
	awaitShell(t, "grep 'waiting for the network' "+m.node.log)
	shell(t, "ip -n m1 addr add "+m.ip+"/24 dev eth0")
	awaitShell(t, second.wrap("baton status --wait-healthy 1s --nodes 2"))
}
