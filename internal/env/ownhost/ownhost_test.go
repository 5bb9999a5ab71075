package ownhost

import (
	"net/netip"
	"strings"
	"testing"
)

// newMachine takes addresses such as "eth0 10.0.0.1/24". The default route leaves by the last.
func newMachine(addresses ...string) machine {
	var m machine
	for _, a := range append([]string{"lo 127.0.0.1/8"}, addresses...) {
		device, prefix, _ := strings.Cut(a, " ")
		m.addresses = append(m.addresses, address{netip.MustParsePrefix(prefix), device})
	}
	all := append([]address{}, m.addresses...)
	m.sourceFor = func(addr string) (source netip.Addr) {
		to, err := netip.ParseAddrPort(addr)
		for i, a := range all {
			if err == nil && (a.Contains(to.Addr()) || i > 0 && i == len(all)-1 && a.Addr().Is6() == to.Addr().Is6()) {
				return a.Addr()
			}
		}
		return source
	}
	return m
}

func TestChoice(t *testing.T) {
	const private, public, docker = "eth1 10.0.0.5/24", "eth0 198.51.100.7/24", "docker0 172.17.0.1/16"
	join := []string{"10.0.0.1:7401"}
	for what, c := range map[string]struct {
		Hints
		machine machine
		want    string
	}{
		"the default route":         {Hints{}, newMachine(docker, public), "198.51.100.7"},
		"the route to the others":   {Hints{Join: join}, newMachine(private, public), "10.0.0.5"},
		"the network that worked":   {Hints{Former: "10.0.0.9"}, newMachine(private, public), "10.0.0.5"},
		"the address that worked":   {Hints{Former: "10.0.0.6"}, newMachine(private, "eth1 10.0.0.6/24", public), "10.0.0.6"},
		"an interface":              {Hints{Network: "eth1", Former: "198.51.100.7"}, newMachine(private, public), "10.0.0.5"},
		"a network":                 {Hints{Network: "10.0.0.0/8"}, newMachine(private, public), "10.0.0.5"},
		"a network that is missing": {Hints{Network: "10.0.0.0/8"}, newMachine(public), ""},
		"a late network":            {Hints{Join: join}, newMachine("eth0 fe80::1/64"), ""},
		"a name that is unknown":    {Hints{Join: []string{"n1:7401"}}, newMachine(), ""},
		"a first node's late one":   {Hints{Former: "10.0.0.5"}, newMachine(), ""},
		"a new prefix of IPv6":      {Hints{Former: "fd00:1::5"}, newMachine(docker, "eth0 fd00:2::5/64"), "fd00:2::5"},
		"a machine without any":     {Hints{}, newMachine(), Loopback},
		"a cluster on one machine":  {Hints{Join: []string{"127.0.0.1:7401"}}, newMachine(public), Loopback},
	} {
		if got := c.choose(c.machine).Host; got != c.want {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}

func TestSoleNodeTakesItsDefaultRoute(t *testing.T) {
	for what, h := range map[string]Hints{
		"it has served on a bridge": {Former: "172.17.0.1"},
		// Debian resolves a machine's own name to 127.0.1.1.
		"only its own name in Join resolves": {Former: "10.0.0.5", Join: []string{"127.0.1.1:7401", "n2:7401"}},
	} {
		h.IsAlone = true
		if got := h.choose(newMachine("docker0 172.17.0.1/16", "eth0 10.0.0.5/24")); got != (Choice{Host: "10.0.0.5"}) {
			t.Errorf("%s: got %v", what, got)
		}
	}
}

func TestBridgeIsOnlyAGuess(t *testing.T) {
	const lan, docker = "eth0 10.0.0.5/24", "docker0 172.17.0.1/16"
	withoutRoutes := func(addresses ...string) machine {
		m := newMachine(addresses...)
		m.sourceFor = func(string) netip.Addr { return netip.Addr{} }
		return m
	}
	for what, c := range map[string]struct {
		Hints
		machine machine
		want    Choice
	}{
		"the network that others know is away": {Hints{Former: "10.0.0.5"}, withoutRoutes(docker), Choice{}},
		"the network is late":                  {Hints{}, withoutRoutes(docker), Choice{"172.17.0.1", true}},
		"it is late for a node that joined":    {Hints{Join: []string{"10.0.0.1:7401"}}, withoutRoutes(docker), Choice{"172.17.0.1", true}},
		"it has come":                          {Hints{}, newMachine(docker, lan), Choice{Host: "10.0.0.5"}},
		"it has come without a gateway":        {Hints{}, withoutRoutes(lan, docker), Choice{"10.0.0.5", true}},
	} {
		if got := c.choose(c.machine); got != c.want {
			t.Errorf("%s: got %v, want %v", what, got, c.want)
		}
	}
}
