package redis

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"time"
)

// Remote describes how to connect to a server of the Redis protocol: a Baton
// node or Redis itself.
type Remote struct {
	Addr           string
	User, Password string
	PasswordIn     string // names the setting that holds the password, for error messages
	DB             int
	TLS            *tls.Config // nil for a connection without TLS
	// Dial makes the connection. The default is TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// dialTime bounds the handshake of TCP, and by default each round trip of a login. After a longer silence, TCP repeats
// its first packet only rarely, so a new dial finds a repaired line sooner.
const dialTime = 5 * time.Second

// reply is a parsed server reply. An array has items, a null has no content, and other kinds have
// text.
type reply struct {
	kind  byte
	text  []byte
	items []reply
	null  bool
}

// err returns an error reply as an error.
func (r *reply) err() error {
	if r.kind == '-' {
		return refusal(r.text)
	}
	return nil
}

// ErrUnreachable is wrapped by the error of CheckLogin if no node has responded.
var ErrUnreachable = errors.New("no node responds")

// CheckLogin returns nil if a node accepts the login. Otherwise it returns a node's refusal, or else ErrUnreachable.
func CheckLogin(ctx context.Context, nodes []Remote) error {
	results := make(chan error, len(nodes))
	for _, n := range nodes {
		go func() { results <- n.checkIsNode(ctx) }()
	}
	var refused, unreachable error
	for range nodes {
		switch err := <-results; {
		case err == nil:
			return nil
		case errors.As(err, new(refusal)):
			refused = err
		default:
			unreachable = fmt.Errorf("%w: %w", ErrUnreachable, err)
		}
	}
	return cmp.Or(refused, unreachable)
}

// checkIsNode logs in, and sends a command that a node answers even without a majority. A Redis and an agent refuse it.
func (m Remote) checkIsNode(ctx context.Context) error {
	l, err := m.dial(ctx)
	if err != nil {
		return err
	}
	defer l.Close()
	_ = l.SetDeadline(time.Now().Add(dialTime))
	r, err := l.roundTrip([]byte("BATON.FOLLOW"), []byte("0"))
	if err != nil || r.kind != '-' || string(r.text) == errMissed {
		return err
	}
	return fmt.Errorf("%s is not the Redis port of a node: %w", m.Addr, r.err())
}

// link is a connection to a server.
type link struct {
	net.Conn
	r *bufio.Reader
	w *bufio.Writer
	// rtt is how long the last round trip of the login took.
	rtt time.Duration
}

// abort closes the connection, and discards the bytes that have not reached the server. After an ordinary close, the
// kernel would still send them, and on a narrow line the next connection would have to wait for that.
func (l *link) abort() {
	c := l.Conn
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn()
	}
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = c.Close()
}

func (m Remote) dial(ctx context.Context) (*link, error) { return m.dialWithin(ctx, dialTime) }

// dialWithin connects and logs in. That takes up to five round trips, and the timeout applies to each.
func (m Remote) dialWithin(ctx context.Context, timeout time.Duration) (*link, error) {
	connecting, cancel := context.WithTimeout(ctx, min(timeout, dialTime))
	defer cancel()
	if m.Dial == nil {
		m.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
	}
	c, err := m.Dial(connecting, m.Addr)
	if err != nil {
		return nil, err
	}
	if m.TLS != nil {
		c = tls.Client(c, m.TLS)
	}
	l := &link{Conn: c, r: bufio.NewReaderSize(c, 64<<10), w: bufio.NewWriterSize(c, 64<<10)}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	err = l.logIn(m, timeout)
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		_ = c.Close()
		if m.TLS == nil && errors.Is(err, io.EOF) {
			err = errors.New("it closed the connection at the first command, as a port with TLS does")
		}
		return nil, fmt.Errorf("%s: %w", m.Addr, err)
	}
	return l, nil
}

// logIn authenticates and selects the database. A final PING verifies that the server responds and
// needs no further authentication.
func (l *link) logIn(m Remote, timeout time.Duration) error {
	if c, ok := l.Conn.(*tls.Conn); ok {
		_ = c.SetDeadline(time.Now().Add(timeout))
		if err := c.Handshake(); err != nil {
			return err
		}
	}
	var commands [][]string
	switch {
	case m.Password != "" && m.User != "":
		commands = append(commands, []string{"AUTH", m.User, m.Password})
	case m.Password != "":
		commands = append(commands, []string{"AUTH", m.Password})
	}
	if m.DB != 0 {
		commands = append(commands, []string{"SELECT", strconv.Itoa(m.DB)})
	}
	for _, command := range append(commands, []string{"PING"}) {
		args := make([][]byte, len(command))
		for i, a := range command {
			args[i] = []byte(a)
		}
		sent := time.Now()
		_ = l.SetDeadline(sent.Add(timeout))
		r, err := l.roundTrip(args...)
		if err != nil {
			return err
		}
		l.rtt = time.Since(sent)
		if err := r.err(); err != nil && command[0] != "SELECT" && m.PasswordIn != "" {
			return fmt.Errorf("%w (set its password in %s)", err, m.PasswordIn)
		} else if err != nil {
			return err
		}
	}
	return l.SetDeadline(noDeadline)
}

func (l *link) roundTrip(args ...[]byte) (reply, error) {
	l.bufferCommand(args...)
	if err := l.w.Flush(); err != nil {
		return reply{}, err
	}
	return l.readReply(0)
}

// bufferCommand buffers a command. The next Flush returns any write error.
func (l *link) bufferCommand(args ...[]byte) {
	fmt.Fprintf(l.w, "*%d\r\n", len(args))
	for _, a := range args {
		fmt.Fprintf(l.w, "$%d\r\n", len(a))
		_, _ = l.w.Write(a)
		_, _ = l.w.WriteString("\r\n")
	}
}

const (
	replyBytesMax = 512 << 20 // Redis's limit for a value
	replyDepthMax = 8
)

var errReply = errors.New("invalid reply: not the Redis protocol")

func (l *link) readReply(depth int) (reply, error) {
	line, err := l.r.ReadSlice('\n')
	if err != nil {
		return reply{}, err
	}
	if len(line) < 3 || depth > replyDepthMax {
		return reply{}, errReply
	}
	r := reply{kind: line[0], text: append([]byte(nil), line[1:len(line)-2]...)}
	switch r.kind {
	case '+', '-', ':':
		return r, nil
	case '$', '*':
	default:
		return r, errReply
	}
	n, err := strconv.Atoi(string(r.text))
	r.text = nil
	switch {
	case err != nil || n > replyBytesMax:
		return r, errReply
	case n < 0:
		r.null = true
		return r, nil
	case r.kind == '$':
		r.text = make([]byte, n+2)
		_, err = io.ReadFull(l.r, r.text)
		r.text = r.text[:n]
		return r, err
	}
	for range n {
		item, err := l.readReply(depth + 1)
		if err != nil {
			return r, err
		}
		r.items = append(r.items, item)
	}
	return r, nil
}
