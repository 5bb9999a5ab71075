package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

const testTime = 10 * time.Second

// member returns the streams of a server that knows m, and closes them with the test.
func member(t *testing.T, m Members, dial func(context.Context, string) (net.Conn, error)) *streamLayer {
	s := newStreamLayer(m.Self+":1", testTime, dial, func() Members { return m }, func(error) {})
	t.Cleanup(func() { rig.Must(t, s.Close()) })
	return s
}

// connect returns the other end of a connection that s serves until it is closed.
func connect(t *testing.T, s *streamLayer) net.Conn {
	ours, theirs := net.Pipe()
	go s.serveInbound(theirs) // Close waits for it
	t.Cleanup(func() { _ = ours.Close() })
	return ours
}

// TestForeignNodes: nodes of other clusters, and garbage, get no word to raft.
func TestForeignNodes(t *testing.T) {
	id, other := bytes.Repeat([]byte{1}, wire.IDBytes), bytes.Repeat([]byte{7}, wire.IDBytes)
	n := member(t, Members{Self: "me", ClusterID: id}, nil)
	for name, c := range map[string]struct {
		hello *wire.PeerHello
		want  wire.Code
	}{
		"another cluster":  {&wire.PeerHello{Version: wire.Version, Node: "b", ClusterId: other}, wire.Code_WRONG_CLUSTER},
		"no cluster yet":   {&wire.PeerHello{Version: wire.Version, Node: "b"}, wire.Code_WRONG_CLUSTER},
		"another version":  {&wire.PeerHello{Version: wire.Version + 1, Node: "b", ClusterId: id}, wire.Code_WRONG_VERSION},
		"no name":          {&wire.PeerHello{Version: wire.Version, ClusterId: id}, wire.Code_BAD_REQUEST},
		"a copy of itself": {&wire.PeerHello{Version: wire.Version, Node: "me", ClusterId: id}, wire.Code_BAD_REQUEST},
		"one of ours":      {&wire.PeerHello{Version: wire.Version, Node: "b", ClusterId: id}, wire.Code_OK},
	} {
		conn := connect(t, n)
		rig.Must(t, writePreamble(conn, c.hello))
		got, err := readPreamble(conn)
		if err != nil || got.GetRefused() != c.want || got.GetNode() != "me" {
			t.Errorf("%s: %v %v, want %v", name, got, err, c.want)
		}
		if c.want == wire.Code_OK {
			continue
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Errorf("%s: the connection goes on", name)
		}
	}
	for name, bytes := range map[string][]byte{
		"a huge length": {0xff, 0xff, 0xff, 0xff},
		"garbage":       {0, 0, 0, 4, 0xff, 0xff, 0xff, 0xff},
	} {
		conn := connect(t, n)
		if _, err := conn.Write(bytes); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Errorf("%s was answered", name)
		}
	}
}

// TestDialRefusesAnotherNode: raft must not mistake a replaced node for the one
// that has voted, nor a node of another cluster for ours.
func TestDialRefusesAnotherNode(t *testing.T) {
	id, other := bytes.Repeat([]byte{1}, wire.IDBytes), bytes.Repeat([]byte{7}, wire.IDBytes)
	far := member(t, Members{Self: "far", ClusterID: id, Servers: map[string][]string{"me": nil}}, nil)
	dial := func(context.Context, string) (net.Conn, error) { return connect(t, far), nil }
	at := func(id string) map[string][]string { return map[string][]string{id: {"far:1"}} }
	for name, c := range map[string]struct {
		know Members
		to   raft.ServerID
		want wire.Code
	}{
		"replaced":        {Members{Self: "me", ClusterID: id, Servers: at("old")}, "old", wire.Code_UNAVAILABLE},
		"another cluster": {Members{Self: "me", ClusterID: other, Servers: at("far")}, "far", wire.Code_WRONG_CLUSTER},
		"the one":         {Members{Self: "me", ClusterID: id, Servers: at("far")}, "far", wire.Code_OK},
	} {
		s := member(t, c.know, dial)
		conn, err := s.Dial(Address(c.to), testTime)
		if wire.CodeOf(err) != c.want {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
		if conn != nil {
			_ = conn.Close()
		}
		rig.Must(t, s.Close())
		if _, err := s.Dial(Address(c.to), testTime); err == nil {
			t.Errorf("%s: dialled after Close", name)
		}
	}
}

func TestMembers(t *testing.T) {
	id, other := []byte("0123456789abcdef"), []byte("fedcba9876543210")
	known := map[string][]string{"b": {"h:2"}}
	for _, c := range []struct {
		name   string
		a      Members
		node   string
		id     []byte
		expect string
		want   wire.Code
	}{
		{"same cluster", Members{Self: "a", ClusterID: id}, "b", id, "", wire.Code_OK},
		{"other cluster", Members{Self: "a", ClusterID: id, Servers: known}, "b", other, "", wire.Code_WRONG_CLUSTER},
		{"a server that has not heard its cluster's id", Members{Self: "a", ClusterID: id, Servers: known}, "b", nil, "", wire.Code_OK},
		{"an unknown node without an id", Members{Self: "a", ClusterID: id, Servers: known}, "c", nil, "", wire.Code_WRONG_CLUSTER},
		{"the one that we voted for", Members{Self: "a", VoteServers: []string{"a", "b"}}, "b", id, "", wire.Code_OK},
		{"an empty node trusts no other", Members{Self: "a"}, "b", id, "", wire.Code_WRONG_CLUSTER},
		{"not whom we meant", Members{Self: "a", ClusterID: id}, "c", id, "b", wire.Code_UNAVAILABLE},
	} {
		err := c.a.checkPreamble(&wire.PeerHello{Version: wire.Version, Node: c.node, ClusterId: c.id}, c.expect)
		got := wire.Code_OK
		if err != nil {
			got = err.Code
		}
		if got != c.want {
			t.Errorf("%s: %v, want %v", c.name, err, c.want)
		}
	}
}

// pipeConn reads from a buffer and swallows what is written.
type pipeConn struct {
	net.Conn
	r         io.Reader
	deadlines []time.Time
}

func (c *pipeConn) Read(p []byte) (int, error)  { return c.r.Read(p) }
func (c *pipeConn) Write(p []byte) (int, error) { return len(p), nil }
func (c *pipeConn) SetReadDeadline(t time.Time) error {
	c.deadlines = append(c.deadlines, t)
	return nil
}
func (c *pipeConn) SetWriteDeadline(time.Time) error { return nil }

// endless yields one byte over and over.
type endless byte

func (e endless) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(e)
	}
	return len(p), nil
}

func TestRaftRequestsAreBounded(t *testing.T) {
	buf := make([]byte, 1<<20)
	read := func(first byte) error {
		c := &raftConn{Conn: &pipeConn{r: endless(first)}, inbound: true, timeout: testTime}
		for range 2*RequestBytesMax/len(buf) + 2 {
			if _, err := c.Read(buf); err != nil {
				return err
			}
		}
		return nil
	}
	if err := read(0); wire.CodeOf(err) != wire.Code_FRAME_TOO_LARGE {
		t.Errorf("an endless AppendEntries: %v", err)
	}
	if err := read(rpcInstallSnapshot); err != nil {
		t.Errorf("a long snapshot: %v", err)
	}
	under := &pipeConn{r: endless(0)}
	c := &raftConn{Conn: under, inbound: true, timeout: testTime}
	for range 2 {
		_, _ = c.Read(buf) // begins a request: may be awaited for ever
		_, _ = c.Read(buf) // goes on with it: must come soon
		_, _ = c.Write([]byte("answer"))
	}
	for i, d := range under.deadlines {
		if d.IsZero() != (i%2 == 0) {
			t.Errorf("read %d has deadline %v", i, d)
		}
	}
}

func FuzzReadPreamble(f *testing.F) {
	var good bytes.Buffer
	_ = writePreamble(&good, &wire.PeerHello{Version: 1, ClusterId: make([]byte, 16), Node: "0123456789abcdef", Message: "m"})
	f.Add(good.Bytes())
	f.Add([]byte{0, 0, 0, 0})
	f.Add(binary.BigEndian.AppendUint32(nil, 1<<31))
	f.Fuzz(func(t *testing.T, data []byte) {
		r := bytes.NewReader(data)
		h, err := readPreamble(r)
		if err != nil {
			return
		}
		if read := len(data) - r.Len(); read > 4+preambleBytesMax || read != 4+int(binary.BigEndian.Uint32(data)) {
			t.Errorf("%d bytes were read", read)
		}
		var again bytes.Buffer
		if err := writePreamble(&again, h); err != nil {
			return // unknown fields may make it longer than it came
		}
		if h2, err := readPreamble(&again); err != nil || !proto.Equal(h, h2) {
			t.Errorf("%v, then %v %v", h, h2, err)
		}
	})
}
