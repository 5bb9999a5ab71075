package main

import (
	"fmt"
	"math"
	"os"
	"os/exec"
	"strings"
	"syscall"
)

const (
	// insideVariable is set in the process that runs in the new namespaces.
	insideVariable = "LOST_INSIDE_NAMESPACES"
	bridge         = "bridge0"
)

// enterNamespaces replaces this process with one in new namespaces for network and mounts, unless it is that process.
func enterNamespaces() error {
	if os.Getenv(insideVariable) != "" {
		return runCommands("mount -t tmpfs tmpfs /run") // for the names of the nodes' namespaces
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{unshare, "--net", "--mount"}
	if os.Geteuid() != 0 {
		args = append(args, "--map-root-user")
	}
	args = append(append(args, self), os.Args[1:]...)
	return syscall.Exec(unshare, args, append(os.Environ(), insideVariable+"=1"))
}

// createBridge creates the switch that connects the machines and this process.
func createBridge() error {
	return runCommands(
		"ip link set lo up",
		"ip link add "+bridge+" address 02:00:00:00:00:01 type bridge",
		"ip address add 10.77.0.1/16 dev "+bridge,
		"ip link set "+bridge+" up",
	)
}

// machine is a network namespace. Its port at the bridge has the same name.
type machine struct{ name, ip string }

func (m machine) create() error {
	return runCommands(
		"ip netns add "+m.name,
		"ip link add "+m.name+" type veth peer name eth0 netns "+m.name,
		"ip link set "+m.name+" master "+bridge+" up",
		"ip -n "+m.name+" address add "+m.ip+"/16 dev eth0",
		"ip -n "+m.name+" link set eth0 up",
		"ip -n "+m.name+" link set lo up",
	)
}

// disconnect drops all packets from and to the machine. Its link stays up, so no sender gets an error.
func (m machine) disconnect() error { return runCommands("ip link set " + m.name + " nomaster") }

func (m machine) connect() error { return runCommands("ip link set " + m.name + " master " + bridge) }

// losePackets drops a share of the packets that arrive at a device. tc is the command for the device's namespace. It
// uses a classic BPF filter, because many kernels lack netem.
func losePackets(tc, device string, share float64) error {
	const loadRandom, drop, pass = "32 0 0 4294963256", "6 0 0 2", "6 0 0 0"
	program := fmt.Sprintf("4,%s,53 1 0 %d,%s,%s", loadRandom, uint32(share*math.MaxUint32), drop, pass)
	return runCommands(
		tc+" qdisc add dev "+device+" ingress",
		tc+" filter add dev "+device+" ingress bpf direct-action bytecode '"+program+"'",
	)
}

// runCommands runs lines of the shell, until one fails.
func runCommands(lines ...string) error {
	script := strings.Join(lines, " && ")
	if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return nil
}
