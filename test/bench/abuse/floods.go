package main

import (
	"bytes"
	"context"
	"crypto/tls"
	endian "encoding/binary"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"golang.org/x/net/http2/hpack"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/wire/kv"
	"github.com/baton-cluster/baton/pki"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/bench/harness"
)

// port is an index into the addresses of the flooded node.
type port int

const (
	userPort port = iota // for QUIC, and with TCP the web port
	managementPort
	redisPort
	httpPort
)

// flood is the traffic of one connection, which makes a node hold as much as possible for as long as possible. run returns
// when the connection has ended.
type flood struct {
	port port
	run  func(context.Context, source) error
}

// The floods whose names begin with "users" log in first. All others have no credentials.
var floods = map[string]flood{
	"web-silence":    {userPort, sendAndWait(dialTCP, nil)},
	"web-handshakes": {userPort, sendAndWait(dialTCP, unfinishedHello)},
	"web-headers":    {userPort, sendAndWait(dialHTTP, unfinishedHeader)},
	"web-second-headers": {
		userPort,
		sendAndWait(dialHTTP, slices.Concat([]byte("GET /none HTTP/1.1\r\nHost: n\r\n\r\n"), unfinishedHeader)),
	},
	"web-reconnects":       {userPort, connectOnly(dialHTTP)},
	"web-channels":         {userPort, sendAndWait(dialChannels, fillChannels(1))},
	"web-buffers":          {userPort, sendAndWait(dialChannels, fillChannels(4000))},
	"http2-requests":       {userPort, sendUnfinishedRequests},
	"http2-responses":      {userPort, sendAndWait(dialHTTP2, blockedResponses)},
	"quic-handshakes":      {userPort, beginQUICHandshake},
	"quic-streams":         {userPort, fillQUICStreams},
	"management-hellos":    {managementPort, sendAndWait(dialTCP, unfinishedHello)},
	"management-enrolment": {managementPort, connectOnly(dialEnrolment)},
	"redis-commands":       {redisPort, sendAndWait(dialTCP, unfinishedRedisCommands)},
	"monitor-headers":      {httpPort, sendAndWait(dialTCP, unfinishedHeader)},
	"users-frames":         {userPort, asUser(sendUnfinishedFrame)},
	"users-calls":          {userPort, asUser(leaveCallsWaiting)},
	"users-replies":        {userPort, asUser(leaveRepliesUnread)},
}

const (
	allPorts  = "all-ports" // stands for all floods of unauthenticated clients at once
	eachFlood = "each"      // stands for all of floodNames, one after another
)

func floodNames() []string { return append([]string{allPorts}, slices.Sorted(maps.Keys(floods))...) }

// beFlood keeps --connections connections of a flood going, until standard input ends.
func beFlood(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	names := *flooding
	if names[0] == allPorts {
		names = slices.DeleteFunc(floodNames(), func(name string) bool { return name == allPorts || strings.HasPrefix(name, "users") })
	}
	for i := range *floodConns {
		f := floods[names[i/(*sources)%len(names)]]
		from := source{host: fmt.Sprint("127.0.1.", 1+i%*sources), target: strings.Split(*attack, ",")[f.port]}
		go func() {
			for pause := time.Duration(i) * time.Second / time.Duration(*floodConns); harness.Sleep(ctx, pause) == nil; pause = 500 * time.Millisecond {
				conn, hangUp := context.WithTimeout(ctx, time.Minute)
				_ = f.run(conn, from) // nodes end these connections
				hangUp()
			}
		}()
	}
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

type dialFunc func(context.Context, source) (net.Conn, error)

func dialTCP(ctx context.Context, s source) (net.Conn, error)   { return s.dial(ctx) }
func dialHTTP(ctx context.Context, s source) (net.Conn, error)  { return s.dialWeb(ctx, "http/1.1") }
func dialHTTP2(ctx context.Context, s source) (net.Conn, error) { return s.dialWeb(ctx, "h2") }

func dialChannels(ctx context.Context, s source) (net.Conn, error) {
	return s.dialWebSocket(ctx)
}

func dialEnrolment(ctx context.Context, s source) (net.Conn, error) {
	c, err := s.dial(ctx)
	if err != nil {
		return nil, err
	}
	secure := tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{rpcnet.ALPNEnrol}})
	return secure, secure.HandshakeContext(ctx)
}

func sendAndWait(dial dialFunc, data []byte) func(context.Context, source) error {
	return func(ctx context.Context, s source) error {
		c, err := dial(ctx, s)
		if err == nil {
			_, err = c.Write(data)
		}
		if err == nil {
			_, err = io.Copy(io.Discard, c)
		}
		return err
	}
}

func connectOnly(dial dialFunc) func(context.Context, source) error {
	return func(ctx context.Context, s source) error {
		_, err := dial(ctx, s)
		return err
	}
}

// unfinishedHello has the first three of the four TLS records of a long ClientHello.
var unfinishedHello = func() (records []byte) {
	for range 3 {
		records = append(records, 22, 3, 1, 0x40, 0)
		records = append(records, make([]byte, 0x4000)...)
	}
	copy(records[5:], []byte{1, 0, 0xff, 0xf0})
	return records
}()

// unfinishedHeader has as many fields as a request may have, and no end.
var unfinishedHeader = func() []byte {
	text := []byte("GET / HTTP/1.1\r\n")
	for i := int64(0); len(text) < 15<<10; i++ {
		text = append(strconv.AppendInt(text, i, 36), ":\r\n"...)
	}
	return text
}()

// unfinishedRedisCommands has unknown commands, whose errors repeat them, and then a long one without its end.
var unfinishedRedisCommands = append(bytes.Repeat([]byte(strings.Repeat("x", 4000)+"\r\n"), 100), strings.Repeat("x", 15<<10)...)

// fillChannels returns records that open all channels of a WebSocket, each with some bytes of a long first frame.
func fillChannels(n int) (records []byte) {
	for id := range uint32(768) {
		records = endian.BigEndian.AppendUint32(records, uint32(1+4+4+n))
		records = endian.BigEndian.AppendUint32(append(records, 0), id+1)
		records = append(records, unfinishedFrame(16_000, n)...)
	}
	return records
}

// unfinishedFrame returns the length of a frame, and its first n bytes.
func unfinishedFrame(length, n int) []byte {
	return append(endian.BigEndian.AppendUint32(nil, uint32(length)), make([]byte, n)...)
}

// sendUnfinishedRequests fills a connection of HTTP/2 with requests to open a session, whose bodies never end.
func sendUnfinishedRequests(ctx context.Context, s source) error {
	c, err := s.dialWeb(ctx, "h2")
	if err != nil {
		return err
	}
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // the transport gets a connection that has its TLS already
	transport := &http.Transport{
		Protocols:   &protocols,
		DialContext: func(context.Context, string, string) (net.Conn, error) { return struct{ net.Conn }{c}, nil },
	}
	conn, err := transport.NewClientConn(ctx, "http", s.target)
	if err != nil {
		return err
	}
	var requests sync.WaitGroup
	for range 100 {
		requests.Go(func() {
			never, _ := io.Pipe()
			r, _ := http.NewRequestWithContext(ctx, http.MethodPut, "http://"+s.target+"/v1/sessions/s", never)
			r.Header.Set("Baton-Credentials", strings.Repeat("x", 2000))
			if response, err := conn.RoundTrip(r); err == nil {
				_ = response.Body.Close()
			}
		})
	}
	requests.Wait()
	return nil
}

// blockedResponses has the requests of a connection of HTTP/2 that has no room for a response (RFC 9113, section 6.9.2).
// Each has the longest header that the node accepts.
var blockedResponses = func() []byte {
	const headers, settings, endStreamAndHeaders, initialWindowSize = 1, 4, 5, 4
	frames := []byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
	add := func(kind, flags byte, stream uint32, body []byte) {
		frames = endian.BigEndian.AppendUint32(frames, uint32(len(body))<<8|uint32(kind))
		frames = append(endian.BigEndian.AppendUint32(append(frames, flags), stream), body...)
	}
	add(settings, 0, 0, []byte{0, initialWindowSize, 0, 0, 0, 0})
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	fields := []hpack.HeaderField{
		{Name: ":method", Value: "GET"},
		{Name: ":scheme", Value: "https"},
		{Name: ":path", Value: "/"},
		{Name: ":authority", Value: "n"},
	}
	fields = append(fields, slices.Repeat([]hpack.HeaderField{{Name: "cookie", Value: strings.Repeat("x", 1000)}}, 15)...)
	for i := range uint32(128) {
		block.Reset()
		for _, f := range fields {
			_ = encoder.WriteField(f) // a Buffer does not fail
		}
		add(headers, endStreamAndHeaders, 2*i+1, block.Bytes())
	}
	return frames
}()

// dialQUIC makes a connection from a socket of its own, which wrap may change.
func dialQUIC(ctx context.Context, s source, wrap func(net.PacketConn) net.PacketConn) (*quic.Conn, error) {
	socket, err := net.ListenPacket("udp", s.host+":0")
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = socket.Close() })
	to, err := net.ResolveUDPAddr("udp", s.target)
	if err != nil {
		return nil, err
	}
	conf, err := clientTLS()
	if err != nil {
		return nil, err
	}
	return quic.Dial(ctx, wrap(socket), to, conf, nil)
}

var clientTLS = sync.OnceValues(func() (*tls.Config, error) { return pki.LoadClient(*certs) })

// beginQUICHandshake proves its address, and then loses all packets of the handshake's second half.
func beginQUICHandshake(ctx context.Context, s source) error {
	conn, err := dialQUIC(ctx, s, func(c net.PacketConn) net.PacketConn { return &lossyConn{PacketConn: c} })
	if err == nil {
		<-conn.Context().Done()
	}
	return err
}

// lossyConn receives no packets but those of the type Retry (RFC 9000, section 17.2.5).
type lossyConn struct{ net.PacketConn }

func (c *lossyConn) ReadFrom(b []byte) (n int, from net.Addr, err error) {
	for {
		if n, from, err = c.PacketConn.ReadFrom(b); err != nil || b[0]&0xf0 == 0xf0 {
			return n, from, err
		}
	}
}

// fillQUICStreams opens all streams of a connection, each with the beginning of a first frame.
func fillQUICStreams(ctx context.Context, s source) error {
	conn, err := dialQUIC(ctx, s, func(c net.PacketConn) net.PacketConn { return c })
	if err != nil {
		return err
	}
	for st, err := conn.OpenStream(); err == nil; st, err = conn.OpenStream() {
		_ = st.TryWriteAll(unfinishedFrame(16_000, 130))
	}
	<-conn.Context().Done()
	return nil
}

var operator = sync.OnceValues(func() (*admin.Client, error) {
	return admin.Dial(
		context.Background(),
		admin.Config{Addrs: strings.Split(*attack, ",")[managementPort : managementPort+1], PKI: *certs},
	)
})

// asUser lets the user of an address log in, do something, and then neither read nor write.
func asUser(abuse func(page) error) func(context.Context, source) error {
	return func(ctx context.Context, s source) error {
		backEnd, err := operator()
		if err != nil {
			return err
		}
		p, err := logIn(ctx, backEnd, s, "user at "+s.host)
		if err == nil {
			err = abuse(p)
		}
		if err == nil {
			err = harness.Sleep(ctx, 10*time.Second)
		}
		return err
	}
}

var almostLargestFrame = unfinishedFrame(wire.FrameBytesMax, wire.FrameBytesMax-1)

func sendUnfinishedFrame(p page) error {
	_, err := p.Write(almostLargestFrame)
	return err
}

// leaveCallsWaiting sends large calls that each follow one that is never sent.
func leaveCallsWaiting(p page) error {
	for i := range uint64(100) {
		r := &wire.Request{Seq: 2*i + 2, Prev: 2*i + 1, Attempt: 1, Method: kv.MethodPut, Payload: large}
		if err := p.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: r}}); err != nil {
			return err
		}
	}
	return nil
}

func leaveRepliesUnread(p page) error {
	key := []byte("k")
	requests := []*wire.Request{{Seq: 1, Attempt: 1, Method: kv.MethodPut, Payload: kv.EncodeFields(key, large[:100<<10])}}
	for seq := range uint64(100) {
		requests = append(
			requests,
			&wire.Request{Seq: seq + 2, Attempt: 1, ReadOnly: true, Method: kv.MethodGet, Payload: kv.EncodeFields(key)},
		)
	}
	for _, r := range requests {
		if err := p.send(&wire.ClientFrame{Kind: &wire.ClientFrame_Request{Request: r}}); err != nil {
			return err
		}
	}
	return nil
}
