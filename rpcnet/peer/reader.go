package peer

import (
	"bufio"
	"io"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
)

// deadlineReader extends the read deadline before each read from the network.
type deadlineReader struct {
	conn    net.Conn
	timeout time.Duration
	reads   atomic.Uint64 // number of finished reads
}

func (r *deadlineReader) Read(b []byte) (int, error) {
	_ = r.conn.SetReadDeadline(env.DeadlineAfter(r.timeout))
	n, err := r.conn.Read(b)
	r.reads.Add(1)
	return n, err
}

// readFrames passes each frame of a connection to handle, until either fails.
func readFrames(conn io.Reader, handle func(*wire.PeerFrame) error) error {
	r := bufio.NewReaderSize(conn, readBufferBytes)
	var buf []byte
	for {
		var err error
		if buf, err = rpcnet.ReadFrame(r, wire.PeerFrameBytesMax, buf); err != nil {
			return err
		}
		f := &wire.PeerFrame{}
		if err := proto.Unmarshal(buf, f); err != nil {
			return wire.Errorf(wire.Code_BAD_REQUEST, "a frame cannot be read: %v", err)
		}
		if cap(buf) > bufferKeepBytes {
			buf = nil
		}
		if err := handle(f); err != nil {
			return err
		}
	}
}
