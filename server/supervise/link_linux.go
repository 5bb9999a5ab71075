package supervise

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

// linkVar is the environment variable through which a program finds the socket
// to its supervisor, if the supervisor or `baton supervise` started the
// program. It holds the descriptor and the inode; the inode detects a
// descriptor that has been reused for another file.
const linkVar = "BATON_SUPERVISOR"

// link is this process's end of the socket to its supervisor.
var link struct {
	mu sync.Mutex
	fd int // 0: there is none
	// notice is the last notice, for the next supervisor. state is the result of Status.
	notice []byte
	state  State
}

// ErrNone is returned if this process has no supervisor.
var ErrNone = errors.New("this process has no supervisor")

// Hold gives the supervisor the notice to send when this process dies,
// replacing any earlier notice. It does not block.
func Hold(n Notice) error {
	data, err := json.Marshal(n)
	if err != nil {
		return err
	}
	link.mu.Lock()
	defer link.mu.Unlock()
	link.notice = data
	if link.fd == 0 && !adoptSupervisorSocket() {
		return ErrNone
	}
	return sendNotice()
}

// sendNotice sends the last notice to the supervisor. link.mu is held.
func sendNotice() error {
	return unix.Sendto(link.fd, link.notice, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, nil)
}

// adoptSupervisorSocket takes over the socket that linkVar names. Child processes inherit
// neither the socket nor the variable. link.mu is held.
func adoptSupervisorSocket() bool {
	text, ok := os.LookupEnv(linkVar)
	if !ok {
		return false
	}
	_ = os.Unsetenv(linkVar)
	var fd int
	var inode uint64
	var st unix.Stat_t
	if _, err := fmt.Sscanf(text, "%d:%d", &fd, &inode); err != nil || fd <= 0 || unix.Fstat(fd, &st) != nil || st.Ino != inode {
		return false
	}
	unix.CloseOnExec(fd)
	link.fd = fd
	go replaceSupervisors(fd)
	return true
}

// linkEnv returns the linkVar environment entry for a program that gets the
// socket f as descriptor fd.
func linkEnv(f *os.File, fd int) (string, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil {
		return "", err
	}
	return linkVar + "=" + strconv.Itoa(fd) + ":" + strconv.FormatUint(st.Ino, 10), nil
}

// newLink returns both ends of a new socket pair. The kernel adds the sender's
// process id to each message.
func newLink() (supervisor, supervised *os.File, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	supervisor, supervised = os.NewFile(uintptr(fds[0]), "supervisor"), os.NewFile(uintptr(fds[1]), "supervised")
	if err := unix.SetsockoptInt(fds[0], unix.SOL_SOCKET, unix.SO_PASSCRED, 1); err != nil {
		_, _ = supervisor.Close(), supervised.Close()
		return nil, nil, err
	}
	return supervisor, supervised, nil
}

// noticeBytesMax bounds a message: a datagram and the addresses of all voters.
const noticeBytesMax = 16 << 10

// receiveNotice reads the pending messages without blocking. It returns the
// newest notice from process pid, or last if there is none, and whether the
// socket is still open.
func receiveNotice(fd, pid int, last Notice) (n Notice, open bool) {
	data, oob := make([]byte, noticeBytesMax), make([]byte, unix.CmsgSpace(unix.SizeofUcred))
	for {
		size, oobSize, _, _, err := unix.Recvmsg(fd, data, oob, unix.MSG_DONTWAIT)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EAGAIN):
			return last, true
		case err != nil || size == 0:
			return last, false
		}
		var got Notice
		if senderPID(oob[:oobSize]) == pid && json.Unmarshal(data[:size], &got) == nil {
			last = got
		}
	}
}

// senderPID returns the id of the process that sent a message, or 0 if it is
// unknown.
func senderPID(oob []byte) int {
	msgs, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return 0
	}
	for i := range msgs {
		if cred, err := unix.ParseUnixCredentials(&msgs[i]); err == nil {
			return int(cred.Pid)
		}
	}
	return 0
}
