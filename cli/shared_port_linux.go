package cli

import "golang.org/x/sys/unix"

// preferSecondListener gives all new connections of a shared port to its second listener, while there is one. By default
// Linux divides them, and resets those that wait in the queue of a listener that closes.
func preferSecondListener(fd uintptr) {
	program := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 1}}
	_ = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_REUSEPORT_CBPF, &program) // sandboxes may lack it
}
