// Command strangers measures what clients without credentials cost the others. It runs three
// nodes, writes to them at a steady rate, and compares the latency of the writes in quiet times
// with that under --rate attempts a second to open a session:
//
//	make build && go run ./test/bench/strangers
//
// The strangers are a process of low priority: elsewhere they would have machines of their own.
// Nodes slow them down, so the report has how many attempts were in fact made and refused.
//
// With --user, one user with credentials sends expensive requests instead. With --http too, it sends them to the HTTP API.
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/lab/localcluster"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
)

var (
	binary   = flag.String("baton", "bin/baton", "the program that runs the nodes")
	rate     = flag.Int("rate", 10_000, "attempts a second, of all strangers together")
	writers  = flag.Int("writers", 32, "clients with a session each")
	writes   = flag.Int("writes", 300, "writes a second, of all writers together")
	phase    = flag.Duration("phase", 5*time.Second, "how long each measurement lasts")
	rounds   = flag.Int("rounds", 4, "how often it is quiet, and then not")
	attack   = flag.String("attack", "", "only be the strangers, of the nodes at these addresses, until standard input ends")
	certs    = flag.String("pki", "", "with --attack: directory with the cluster's ca.crt")
	sources  = flag.Int("addresses", 50, "loopback addresses of the strangers, up to 250; each has a connection to each node")
	waiting  = flag.Int("waiting", 4, "attempts without an answer on each connection, at most")
	resume   = flag.Bool("resume", false, "the strangers guess sessions and secrets, instead of opening sessions")
	user     = flag.String("user", "", "instead of strangers, a user sends small-writes, large-writes, large-reads, attachments or opens")
	overHTTP = flag.String("http", "", "with --user: the requests go over HTTP, from a page, an anonymous page or a token with a rate")
	limit    = flag.String("user-rate", "0", "the nodes' --user-rate")
	mgmt     = flag.String("mgmt", "", "with --attack: the management addresses")
)

func main() {
	flag.Parse()
	do := run
	switch {
	case *attack != "" && *overHTTP != "":
		do = beHTTPCaller
	case *attack != "" && *user != "":
		do = beUser
	case *attack != "":
		do = beStrangers
	}
	if err := do(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	nodes, err := localcluster.New(*binary, "", 0)
	if err != nil {
		return err
	}
	defer nodes.Close()
	nodes.AddFlags("--auth", "tokens", "--user-rate", *limit, "--web") // they refuse strangers, as nodes do by default
	if err := nodes.Run(ctx); err != nil {
		return err
	}
	c := &cluster{Cluster: nodes}
	if c.admin, err = admin.Dial(ctx, admin.Config{Addrs: c.MgmtAddrs(), PKI: c.PKI}); err != nil {
		return err
	}
	m := &measurement{}
	if err := m.open(ctx, c); err != nil {
		return err
	}
	for range *rounds {
		m.write(ctx, &m.quiet)
		if err := m.disturb(ctx, c); err != nil {
			return err
		}
	}
	return m.report()
}

// cluster is three nodes, and an operator's client of them.
type cluster struct {
	*localcluster.Cluster
	admin *admin.Client
}

type measurement struct {
	sessions         []*baton.Session
	quiet, disturbed latencies
	attempts         int
	took             time.Duration // with strangers
}

type latencies struct {
	mu   sync.Mutex
	hist *hdrhistogram.Histogram
}

func (l *latencies) add(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.hist == nil {
		l.hist = hdrhistogram.New(1, time.Minute.Microseconds(), 3)
	}
	_ = l.hist.RecordValue(d.Microseconds())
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
func (m *measurement) write(ctx context.Context, to *latencies) {
	var all sync.WaitGroup
	begun, every := time.Now(), time.Second*time.Duration(*writers)/time.Duration(*writes)
	for i, s := range m.sessions {
		all.Go(func() {
			for due := begun.Add(every * time.Duration(i) / time.Duration(*writers)); due.Before(begun.Add(*phase)); due = due.Add(every) {
				time.Sleep(time.Until(due))
				if _, err := s.Put(ctx, "k", []byte("v")); err != nil {
					fmt.Fprintln(os.Stderr, "a write failed:", err)
				}
				to.add(time.Since(due))
			}
		})
	}
	all.Wait()
}

// disturb measures writes while strangers try to open sessions.
func (m *measurement) disturb(ctx context.Context, c *cluster) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "nice", "-n", "19", self, "--attack", strings.Join(c.UserAddrs(0), ","), "--pki", c.PKI, "--rate", fmt.Sprint(*rate),
		"--addresses", fmt.Sprint(*sources), "--waiting", fmt.Sprint(*waiting), fmt.Sprintf("--resume=%v", *resume),
		"--user", *user, "--http", *overHTTP, "--mgmt", strings.Join(c.MgmtAddrs(), ","))
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	var attempts int
	if _, err := fmt.Fscanln(out, &attempts); err != nil { // they are connected
		return fmt.Errorf("the strangers cannot connect: %w", err)
	}
	begun := time.Now()
	m.write(ctx, &m.disturbed)
	_ = in.Close()
	if _, err := fmt.Fscanln(out, &attempts); err != nil {
		return fmt.Errorf("the strangers gave up: %w", err)
	}
	m.attempts += attempts
	m.took += time.Since(begun)
	return cmd.Wait()
}

// beStrangers tries to open sessions without credentials, at the rate, until standard input
// ends, and prints how often they were refused.
func beStrangers(ctx context.Context) error {
	conns, err := connect(ctx)
	if err != nil {
		return err
	}
	fmt.Println(0)
	ctx, stop := context.WithCancel(ctx)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	var attempts, refused atomic.Int64
	begun, g := time.Now(), errgroup.Group{}
	for i := range len(conns) * *waiting {
		g.Go(func() error {
			for ctx.Err() == nil {
				due := begun.Add(time.Second * time.Duration(attempts.Add(1)) / time.Duration(*rate))
				time.Sleep(time.Until(due))
				if err := attempt(ctx, conns[i%len(conns)]); err != nil && ctx.Err() == nil {
					return err
				}
				if ctx.Err() == nil {
					refused.Add(1)
				}
			}
			return nil
		})
	}
	err = g.Wait()
	fmt.Println(refused.Load())
	return err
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
	random := make([]byte, wire.SecretBytes+2*wire.IDBytes)
	rand.Read(random)
	first, want := &wire.ClientFrame{Kind: &wire.ClientFrame_Open{Open: &wire.OpenReq{
		Version: wire.Version, Session: fmt.Sprintf("%x", random[:8]), Secret: random[:32], Nonce: random[32:48], Instance: random[48:],
	}}}, wire.Code_NOT_AUTHORISED
	if *resume {
		first, want = &wire.ClientFrame{Kind: &wire.ClientFrame_Attach{Attach: &wire.AttachReq{
			Version: wire.Version, Session: fmt.Sprintf("%x", random[:8]), Secret: random[:32], Instance: random[48:], Fresh: true,
		}}}, wire.Code_UNKNOWN_SESSION
	}
	frame, err := rpcnet.AppendFrame(nil, first, wire.FrameBytesMax)
	if err != nil {
		return err
	}
	if _, err := st.Write(frame); err != nil {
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
		return fmt.Errorf("a stranger got %v: %v", code, &answer)
	}
	return nil
}

func (m *measurement) report() error {
	if m.quiet.hist == nil || m.disturbed.hist == nil {
		return errors.New("nothing was measured")
	}
	fmt.Printf("%.0f attempts a second were answered\n", float64(m.attempts)/m.took.Seconds())
	for _, q := range []float64{50, 90, 99} {
		quiet, disturbed := m.quiet.hist.ValueAtQuantile(q), m.disturbed.hist.ValueAtQuantile(q)
		fmt.Printf("write p%.0f: %d us without them, %d us with them, ratio %.2f\n", q, quiet, disturbed, float64(disturbed)/float64(quiet))
	}
	return nil
}
