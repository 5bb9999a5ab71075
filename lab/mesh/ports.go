package mesh

import (
	"strings"
	"sync"
)

// Ports is a set of a node's ports.
type Ports uint8

const (
	// MgmtPort is the management port: TCP, and UDP for gossip.
	MgmtPort Ports = 1 << iota
	// UserPort is the user port: UDP for QUIC, and TCP for HTTP.
	UserPort
)

func (p Ports) String() string {
	var names []string
	if p&MgmtPort != 0 {
		names = append(names, "management")
	}
	if p&UserPort != 0 {
		names = append(names, "user")
	}
	return strings.Join(names, " and ")
}

// portOf returns the port with a number. The set is empty for the Redis port, which is never closed.
func (m *Mesh) portOf(number int) Ports {
	switch number {
	case m.mgmt:
		return MgmtPort
	case m.user:
		return UserPort
	}
	return 0
}

// handshakesMax bounds a handshakes. A handshake that it forgets is lost like a new one.
const handshakesMax = 1 << 14

// handshakes has the connection ids that one node has chosen in QUIC handshakes with other nodes.
//
// A node dials from the socket on which it listens, so addresses do not show who has dialled. But only the
// first packets of a connection are addressed to an id that the receiver has not chosen (RFC 9000, section 7.2).
type handshakes struct {
	mu  sync.Mutex
	ids map[string]bool
}

// noteSent remembers the id in a packet that the node has sent.
func (h *handshakes) noteSent(packet []byte) {
	_, source, ok := parseLongHeader(packet)
	if !ok {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.ids == nil || len(h.ids) >= handshakesMax {
		h.ids = map[string]bool{}
	}
	h.ids[string(source)] = true
}

// isNew reports whether a packet for the node belongs to a handshake in which the node has taken no part yet.
func (h *handshakes) isNew(packet []byte) bool {
	destination, _, ok := parseLongHeader(packet)
	if !ok {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.ids[string(destination)]
}

// parseLongHeader returns the connection ids of a packet of a QUIC handshake (RFC 8999, section 5.1).
func parseLongHeader(packet []byte) (destination, source []byte, ok bool) {
	const longForm, idsAt = 0x80, 5 // the ids follow one byte of flags and the version
	if len(packet) <= idsAt || packet[0]&longForm == 0 {
		return nil, nil, false
	}
	var ids [2][]byte
	rest := packet[idsAt:]
	for i := range ids {
		if len(rest) == 0 || len(rest) <= int(rest[0]) {
			return nil, nil, false
		}
		end := 1 + int(rest[0])
		ids[i] = rest[1:end]
		rest = rest[end:]
	}
	return ids[0], ids[1], true
}
