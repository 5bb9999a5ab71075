package transport

import (
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

// preambleBytesMax bounds a preamble, which has two ids and an error message.
const preambleBytesMax = 1024

// writePreamble sends a PeerHello, preceded by its length.
func writePreamble(w io.Writer, h *wire.PeerHello) error {
	body, err := proto.Marshal(h)
	if err != nil {
		return err
	}
	if len(body) > preambleBytesMax {
		return wire.Errorf(wire.Code_FRAME_TOO_LARGE, "a preamble of %d bytes is over the limit of %d", len(body), preambleBytesMax)
	}
	_, err = w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
	return err
}

// readPreamble reads exactly one PeerHello; the following bytes belong to raft.
// It fails with FRAME_TOO_LARGE, with BAD_REQUEST for a malformed preamble, or
// with r's error.
func readPreamble(r io.Reader) (*wire.PeerHello, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > preambleBytesMax {
		return nil, wire.Errorf(
			wire.Code_FRAME_TOO_LARGE,
			"a preamble of %d bytes was announced; at most %d are allowed",
			n,
			preambleBytesMax,
		)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, err
	}
	h := &wire.PeerHello{}
	if err := proto.Unmarshal(body, h); err != nil {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "not a preamble: %v", err)
	}
	return h, nil
}

// Members is a server's view of its cluster, against which it checks preambles.
type Members struct {
	Self        string              // its own id
	ClusterID   []byte              // followed by the id of the cell's log, if any; nil: not known yet
	Servers     map[string][]string // candidate addresses of each server in raft's configuration, by id
	VoteServers []string            // ids of the bootstrap that this server voted for
}

// checkPreamble validates a peer's preamble. expect is the id that was dialled,
// or empty. If both nodes have a cluster id, the ids must match. If either has
// none yet, the peer must be a known server: raft itself has no cluster id and
// would merge two clusters.
func (a Members) checkPreamble(h *wire.PeerHello, expect string) *wire.Error {
	switch {
	case h.GetVersion() != wire.Version:
		return wire.Errorf(
			wire.Code_WRONG_VERSION,
			"this node uses protocol version %d, the peer %d: upgrade the older node",
			wire.Version,
			h.GetVersion(),
		)
	case h.GetNode() == "":
		return wire.Errorf(wire.Code_BAD_REQUEST, "the peer's preamble has no node id")
	case h.GetNode() == a.Self:
		return wire.Errorf(
			wire.Code_BAD_REQUEST,
			"node %s connected to itself: two nodes share an advertised address, or a data directory was copied",
			a.Self,
		)
	case expect != "" && h.GetNode() != expect:
		return wire.Errorf(
			wire.Code_UNAVAILABLE,
			"found node %s at the address of %s: its disk was replaced, or addresses were swapped",
			h.GetNode(),
			expect,
		)
	}
	theirs := h.GetClusterId()
	if len(a.ClusterID) > 0 && len(theirs) > 0 {
		if !slices.Equal(a.ClusterID, theirs) {
			return wire.Errorf(wire.Code_WRONG_CLUSTER, "this node belongs to cluster %x, the other to %x", a.ClusterID, theirs)
		}
		return nil
	}
	if _, known := a.Servers[h.GetNode()]; known || slices.Contains(a.VoteServers, h.GetNode()) {
		return nil
	}
	return wire.Errorf(
		wire.Code_WRONG_CLUSTER,
		"node %s is not a server of this node's cluster, and the two have no cluster id in common yet",
		h.GetNode(),
	)
}
