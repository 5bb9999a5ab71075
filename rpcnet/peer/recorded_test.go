package peer

import (
	"bytes"
	"net"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/test/rig"
)

// bufferConn reads what was written to it.
type bufferConn struct {
	net.Conn
	buffer *bytes.Buffer
}

func (c bufferConn) Read(p []byte) (int, error)  { return c.buffer.Read(p) }
func (c bufferConn) Write(p []byte) (int, error) { return c.buffer.Write(p) }

func TestRecordedHelloIsWrittenAndAccepted(t *testing.T) {
	p := &Peers{cfg: Config{
		Self: "a", Cell: "east", ClusterID: func() []byte { return []byte("cluster") }, LogID: func() []byte { return []byte("log") },
	}}
	// A hello may have further fields, which older builds ignore.
	ours := p.newHello()
	hello := &wire.PeerHello{Version: ours.Version, ClusterId: ours.ClusterId, Node: ours.Node, Cell: ours.Cell, LogId: ours.LogId}
	conn := bufferConn{buffer: new(bytes.Buffer)}
	rig.Must(t, sendHello(conn, hello))
	rig.SameBytes(t, "hello", conn.buffer.Bytes())
	read, err := readHello(conn)
	rig.Must(t, err)
	rig.Must(t, p.checkHello(read))
	if !proto.Equal(read, hello) || p.isOtherCell(read) {
		t.Errorf("%v is read as %v", hello, read)
	}
}

func TestRecordedProtocolNamesStay(t *testing.T) {
	names := []string{
		rpcnet.ALPNRaft, rpcnet.ALPNGossip, rpcnet.ALPNPeer, rpcnet.ALPNAdmin, rpcnet.ALPNEnrol, rpcnet.ALPNUser, rpcnet.ALPNRelay,
	}
	rig.SameBytes(t, "alpn", []byte(strings.Join(names, " ")))
}
