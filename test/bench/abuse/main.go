// Command abuse measures what clients without credentials cost the others. It runs three
// nodes, writes to them at a steady rate, and compares the latency of the writes in quiet times
// with that under --rate attempts a second to open a session:
//
//	make build && go run ./test/bench/abuse
//
// The attackers are a process of low priority: elsewhere they would have machines of their own.
// Nodes slow them down, so the report has how many attempts were in fact made and refused.
//
// With --user, one user with credentials sends expensive requests instead. With --http too, it sends them to the HTTP API.
//
// With --flood, it measures the memory of a node that may use 512 MiB, while thousands of connections try to fill it and an
// honest page logs in and writes. floods.go has the traffic for each port. return.mjs is the opposite case: thousands of
// honest pages at once.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/quic-go/quic-go"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/localcluster"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/bench/harness"
)

var (
	binary   = flag.String("baton", "bin/baton", "the program that runs the nodes")
	rate     = flag.Int("rate", 10_000, "attempts a second, of all attackers together")
	writers  = flag.Int("writers", 32, "clients with a session each")
	writes   = flag.Int("writes", 300, "writes a second, of all writers together")
	attack   = flag.String("attack", "", "only be the attackers, of the nodes at these addresses, until standard input ends")
	certs    = flag.String("pki", "", "with --attack: directory with the cluster's ca.crt")
	sources  = flag.Int("addresses", 50, "loopback addresses of the attackers, up to 250; each has a connection to each node")
	waiting  = flag.Int("waiting", 4, "attempts without an answer on each connection, at most")
	resume   = flag.Bool("resume", false, "the attackers guess sessions and secrets, instead of opening sessions")
	user     = flag.String("user", "", "instead of attackers, a user sends small-writes, large-writes, large-reads, attachments or opens")
	overHTTP = flag.String("http", "", "with --user: the requests go over HTTP, from a page, an anonymous page or a token with a rate")
	limit    = flag.String("user-rate", "2MiB", "the cluster's setting user-rate")
	mgmt     = flag.String("mgmt", "", "with --attack: the management addresses")

	flooding = harness.ListFlag(
		"flood",
		append(floodNames(), eachFlood),
		nil,
		"measure a node's memory under these floods, each for --duration",
	)
	floodConns = flag.Int("connections", 3000, "with --flood: how many connections it keeps going")
	floodNice  = flag.Int("nice", 19, "with --flood: its niceness; with 0 it competes with the nodes for the processors")
	plain      = flag.Bool("plain", false, "with --flood: the web port has no certificate, and so no HTTP/2")
)

func main() {
	harness.Main(harness.Options{Turns: 4, Duration: 5 * time.Second}, func(ctx context.Context, r *harness.Run) error {
		switch {
		case *attack != "" && len(*flooding) > 0:
			return beFlood(ctx)
		case len(*flooding) > 0:
			return measureFloods(ctx, r)
		case *attack != "" && *overHTTP != "":
			return beHTTPCaller(ctx)
		case *attack != "" && *user != "":
			return beUser(ctx)
		case *attack != "":
			return runAttackers(ctx)
		}
		return compare(ctx, r)
	})
}

func compare(ctx context.Context, r *harness.Run) error {
	if *writers < 1 || *writes < 1 {
		return errors.New("--writers and --writes must be positive")
	}
	nodes, err := localcluster.New(*binary, "", 0)
	if err != nil {
		return err
	}
	defer nodes.Close()
	nodes.AddFlags("--set", "auth=tokens", "--set", "user-rate="+*limit, "--web") // they require credentials, as nodes do by default
	if err := nodes.Run(ctx); err != nil {
		return err
	}
	c := &cluster{Cluster: nodes}
	if c.admin, err = admin.Dial(ctx, admin.Config{Addrs: c.MgmtAddrs(), PKI: c.PKI}); err != nil {
		return err
	}
	m := &measurement{options: r.Options}
	if err := m.open(ctx, c); err != nil {
		return err
	}
	disturbed := func(ctx context.Context) (harness.Figures, error) { return m.disturb(ctx, c) }
	return r.Compare(ctx, "write", harness.Side{Name: "disturbed", Turn: disturbed}, harness.Side{Name: "quiet", Turn: m.write})
}

// cluster is three nodes, and an operator's client of them.
type cluster struct {
	*localcluster.Cluster
	admin *admin.Client
}

type measurement struct {
	options  harness.Options
	sessions []*baton.Session
}

// open opens a session for each writer, with a token from the back end.
func (m *measurement) open(ctx context.Context, c *cluster) error {
	client, err := baton.Dial(ctx, baton.ClientConfig{Addrs: c.UserAddrs(0), PKI: c.PKI, Credentials: openTokens(c.admin, "")})
	for i := 0; err == nil && i < *writers; i++ {
		var s *baton.Session
		if s, err = client.Open(ctx, baton.OpenOptions{Node: fmt.Sprintf("n%d", i%3+1)}); err == nil {
			m.sessions = append(m.sessions, s)
		}
	}
	return err
}

// write measures writes, from when each was due.
func (m *measurement) write(ctx context.Context) (harness.Figures, error) {
	return m.options.Measure(ctx, harness.Load{Clients: len(m.sessions), Rate: *writes, Do: func(ctx context.Context, i int) error {
		if _, err := m.sessions[i].Put(ctx, "k", []byte("v")); err != nil {
			fmt.Fprintln(os.Stderr, "a write failed:", err)
		}
		return nil
	}})
}

// disturb measures writes while attackers try to open sessions.
func (m *measurement) disturb(ctx context.Context, c *cluster) (harness.Figures, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(
		ctx,
		"nice",
		"-n",
		"19",
		self,
		"--attack",
		strings.Join(c.UserAddrs(0), ","),
		"--pki",
		c.PKI,
		"--rate",
		fmt.Sprint(*rate),
		"--addresses",
		fmt.Sprint(*sources),
		"--waiting",
		fmt.Sprint(*waiting),
		fmt.Sprintf("--resume=%v", *resume),
		"--user",
		*user,
		"--http",
		*overHTTP,
		"--mgmt",
		strings.Join(c.MgmtAddrs(), ","),
	)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	var attempts int
	if _, err := fmt.Fscanln(out, &attempts); err != nil { // they are connected
		return nil, fmt.Errorf("the attackers cannot connect: %w", err)
	}
	begun := time.Now()
	figures, err := m.write(ctx)
	_ = in.Close()
	if err != nil {
		return nil, err
	}
	if _, err := fmt.Fscanln(out, &attempts); err != nil {
		return nil, fmt.Errorf("the attackers gave up: %w", err)
	}
	answered := harness.Figure{Name: "attempts_answered_per_s", Value: float64(attempts) / time.Since(begun).Seconds()}
	return append(figures, answered), cmd.Wait()
}

// runAttackers tries to open sessions without credentials, at the rate, until standard input
// ends, and prints how often they were refused.
func runAttackers(ctx context.Context) error {
	conns, err := connect(ctx)
	if err != nil {
		return err
	}
	return runUntilInputEnds(ctx, harness.Load{Clients: len(conns) * *waiting, Rate: *rate, Do: func(ctx context.Context, i int) error {
		return attempt(ctx, conns[i%len(conns)])
	}})
}

// runUntilInputEnds prints 0, drives a load until standard input ends, and prints how many operations were answered.
func runUntilInputEnds(ctx context.Context, load harness.Load) error {
	fmt.Println(0)
	ctx, stop := context.WithCancel(ctx)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	result, err := load.Run(ctx, nil)
	if ctx.Err() == nil {
		return err
	}
	fmt.Println(result.Latency.Count())
	return nil
}

// connect makes a connection from each address to each node.
func connect(ctx context.Context) (conns []*quic.Conn, err error) {
	conf, err := pki.LoadClient(*certs)
	if err != nil {
		return nil, err
	}
	for i := range *sources {
		socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 1, byte(1+i))})
		if err != nil {
			return nil, err
		}
		from := &quic.Transport{Conn: socket}
		for addr := range strings.SplitSeq(*attack, ",") {
			to, err := net.ResolveUDPAddr("udp", addr)
			if err != nil {
				return nil, err
			}
			conn, err := from.Dial(ctx, to, conf, nil)
			if err != nil {
				return nil, err
			}
			conns = append(conns, conn)
		}
	}
	return conns, nil
}

func attempt(ctx context.Context, conn *quic.Conn) error {
	st, err := conn.OpenStreamSync(ctx)
	if err != nil {
		return err
	}
	open := newOpen()
	first, want := &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: open}}, wire.Code_NOT_AUTHORISED
	if *resume {
		first, want = &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Version: wire.Version, Session: open.GetSession(), Secret: open.GetSecret(), Instance: open.GetInstance(), Fresh: true,
		}}}, wire.Code_UNKNOWN_SESSION
	}
	if _, err := st.Write(encode(first)); err != nil {
		return err
	}
	_ = st.Close()
	b, err := rpcnet.ReadFrame(bufio.NewReaderSize(st, 512), wire.FrameBytesMax, nil)
	if err != nil {
		return err
	}
	var answer wire.ServerFrame
	if err := proto.Unmarshal(b, &answer); err != nil {
		return err
	}
	if code := answer.GetBye().GetCode(); code != want {
		return fmt.Errorf("an attacker got %v: %v", code, &answer)
	}
	return nil
}
