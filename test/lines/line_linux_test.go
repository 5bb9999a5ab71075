package lines

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/baton-cluster/baton/test/rig"
)

// The nodes are 10.9.0.1 to 10.9.0.3. The client of line k is 10.8.k.2, until its address changes.
const (
	nodeCount    = 3
	balancerHost = 100
	// queueMax is how long a packet may wait for a slow line before it is dropped.
	queueMax = 800 * time.Millisecond
)

func userAddr(host int) string { return fmt.Sprintf("10.9.0.%d:7400", host) }

// ip runs that program in the network namespace of the calling thread.
func ip(t *testing.T, format string, args ...any) {
	t.Helper()
	command := fmt.Sprintf(format, args...)
	if out, err := exec.Command("ip", strings.Fields(command)...).CombinedOutput(); err != nil {
		t.Fatalf("ip %s: %v: %s", command, err, out)
	}
}

// newDevice makes a network device, whose IP packets are read from the file and written to it.
func newDevice(t *testing.T, name string) *os.File {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	rig.Must(t, err)
	request, err := unix.NewIfreq(name)
	rig.Must(t, err)
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	rig.Must(t, unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	device := os.NewFile(uintptr(fd), name)
	t.Cleanup(func() { _ = device.Close() })
	ip(t, "link set %s up", name)
	return device
}

// shape describes each direction of a line.
type shape struct {
	bitsPerSecond int // 0: no limit
	delay         time.Duration
	loss          float64
}

// carry copies packets until from is closed. route may change a packet, and reports whether it passes.
func (s shape) carry(from, to *os.File, route func(packet []byte) bool) {
	type delayed struct {
		packet []byte
		due    time.Time
	}
	queue := make(chan delayed, 4096)
	defer close(queue)
	go func() {
		for d := range queue {
			time.Sleep(time.Until(d.due))
			_, _ = to.Write(d.packet) // one more lost packet
		}
	}()
	var busyUntil time.Time
	for {
		packet := make([]byte, 1500)
		n, err := from.Read(packet)
		if err != nil {
			return
		}
		wait := max(0, time.Until(busyUntil))
		if wait > queueMax || rand.Float64() < s.loss || !route(packet[:n]) {
			continue
		}
		if s.bitsPerSecond > 0 {
			wait += time.Duration(8*n) * time.Second / time.Duration(s.bitsPerSecond)
		}
		busyUntil = time.Now().Add(wait)
		queue <- delayed{packet[:n], busyUntil.Add(s.delay)}
	}
}

// line connects one client to the nodes.
type line struct {
	t        *testing.T
	number   int
	host     int // the last byte of the client's address
	balancer balancer
}

// enterLine moves the calling thread, which must be locked, into a new network namespace at the end of a new line.
func enterLine(t *testing.T, number int, c condition) *line {
	l := &line{t: t, number: number, host: 1, balancer: balancer{target: 1, flows: map[uint16]byte{}}}
	far := newDevice(t, fmt.Sprint("line", number))
	ip(t, "route add 10.8.%d.0/24 dev %s", number, far.Name())
	rig.Must(t, unix.Unshare(unix.CLONE_NEWNET))
	near := newDevice(t, "near")
	l.changeAddress()
	go c.carry(near, far, func(p []byte) bool { return !c.hasBalancer || l.balancer.toNode(p) })
	go c.carry(far, near, func(p []byte) bool { return !c.hasBalancer || l.balancer.toClient(p) })
	return l
}

func (l *line) changeAddress() {
	l.host++
	ip(l.t, "address flush dev near")
	ip(l.t, "address add 10.8.%d.%d/8 dev near", l.number, l.host)
}

// loseNode makes the balancer's present node vanish for this client. The flows to it stay, and lead nowhere.
func (l *line) loseNode() {
	l.balancer.mu.Lock()
	defer l.balancer.mu.Unlock()
	l.balancer.target++
}

// balancer is a load balancer for TCP and UDP. Its client reaches nothing else.
type balancer struct {
	mu     sync.Mutex
	target byte            // the node for new flows
	flows  map[uint16]byte // by the client's port
}

// Offsets in an IPv4 packet without options.
const (
	protocolAt, headerSumAt   = 9, 10
	sourceHostAt, destHostAt  = 15, 19
	sourcePortAt              = 20
	udpSumAt, tcpSumAt        = 26, 36
	versionAndLengthOfPlainV4 = 0x45
)

func (b *balancer) toNode(p []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	port := binary.BigEndian.Uint16(p[sourcePortAt:])
	if !replaceHost(p, destHostAt, balancerHost, b.target) {
		return false
	}
	if b.flows[port] == 0 {
		b.flows[port] = b.target
	}
	return b.flows[port] == b.target
}

func (b *balancer) toClient(p []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return replaceHost(p, sourceHostAt, b.target, balancerHost)
}

// replaceHost changes the last byte of an address, and corrects the checksums (RFC 1624). It reports false unless p is
// a packet of TCP or UDP with the old address.
func replaceHost(p []byte, at int, old, host byte) bool {
	sumAt, ok := map[byte]int{unix.IPPROTO_TCP: tcpSumAt, unix.IPPROTO_UDP: udpSumAt}[p[protocolAt]]
	if !ok || p[0] != versionAndLengthOfPlainV4 || p[at] != old {
		return false
	}
	p[at] = host
	for _, field := range [][]byte{p[headerSumAt:], p[sumAt:]} {
		sum := uint32(^binary.BigEndian.Uint16(field)) + uint32(^uint16(old)) + uint32(host)
		binary.BigEndian.PutUint16(field, ^uint16(sum%0xffff))
	}
	return true
}
