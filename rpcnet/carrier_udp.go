package rpcnet

import (
	"errors"
	"net"
	"slices"
	"syscall"
)

// tolerantConn treats transient send errors as packet loss, which QUIC repairs
// by retransmission. quic-go would close the connection at the first such
// error. A briefly missing route, or a firewall's full table, would then
// disconnect all clients that the node was sending to.
type tolerantConn struct{ udpConn }

// udpConn is the subset of net.UDPConn that quic-go uses.
type udpConn interface {
	net.Conn
	net.PacketConn
	SyscallConn() (syscall.RawConn, error)
	SetReadBuffer(bytes int) error
	SetWriteBuffer(bytes int) error
	ReadMsgUDP(b, oob []byte) (n, oobn, flags int, addr *net.UDPAddr, err error)
	WriteMsgUDP(b, oob []byte, addr *net.UDPAddr) (n, oobn int, err error)
}

// longHeader is the bit that marks handshake packets. Their send errors are
// returned at once, so that the client tries another address.
const longHeader = 0x80

// transientSendErrors lists the errors that may not recur with the next packet.
var transientSendErrors = []error{
	syscall.ENETUNREACH,
	syscall.EHOSTUNREACH,
	syscall.ENETDOWN,
	syscall.EADDRNOTAVAIL,
	syscall.EPERM,
	syscall.ENOBUFS,
}

func (c tolerantConn) WriteMsgUDP(b, oob []byte, addr *net.UDPAddr) (n, oobn int, err error) {
	n, oobn, err = c.udpConn.WriteMsgUDP(b, oob, addr)
	if err != nil && len(b) > 0 && b[0]&longHeader == 0 &&
		slices.ContainsFunc(transientSendErrors, func(e error) bool { return errors.Is(err, e) }) {
		return len(b), len(oob), nil
	}
	return n, oobn, err
}
