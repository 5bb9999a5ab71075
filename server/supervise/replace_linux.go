package supervise

import (
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// A supervisor is replaced after replacePauseMin. The pause doubles, up to replacePauseMax, while
// supervisors cannot be started or end within replacePauseMax.
const (
	replacePauseMin = 50 * time.Millisecond
	replacePauseMax = time.Minute
)

// Status reports how often this process has lost its supervisor.
func Status() State {
	link.mu.Lock()
	defer link.mu.Unlock()
	return link.state
}

// replaceSupervisors waits for the end of the supervisor at the socket fd, and replaces it and all its
// successors. It returns only if the kernel does not support supervisors.
func replaceSupervisors(fd int) {
	pause := replacePauseMin
	for {
		began := time.Now()
		awaitHangup(fd)
		if time.Since(began) > replacePauseMax {
			pause = replacePauseMin
		}
		self, err := unix.PidfdOpen(os.Getpid(), 0)
		if err == nil {
			_ = unix.Close(self)
		} else if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) {
			recordFailure(fmt.Errorf("a supervisor needs the system call pidfd_open of Linux 5.3: %w", err))
			return
		}
		for {
			time.Sleep(pause)
			pause = min(2*pause, replacePauseMax)
			if fd, err = replaceSupervisor(); err == nil {
				break
			}
			recordFailure(err)
		}
	}
}

// awaitHangup blocks until the other end of the socket fd is closed.
func awaitHangup(fd int) {
	for fds := []unix.PollFd{{Fd: int32(fd)}}; ; { // poll always reports a hangup
		if _, err := unix.Poll(fds, -1); !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// replaceSupervisor starts a supervisor, gives it the last notice, and returns the socket to it.
func replaceSupervisor() (int, error) {
	fd, err := connectNewSupervisor()
	if err != nil {
		return 0, err
	}
	link.mu.Lock()
	defer link.mu.Unlock()
	_ = unix.Close(link.fd)
	link.fd, link.state = fd, State{Replaced: link.state.Replaced + 1}
	if link.notice != nil {
		_ = sendNotice() // fails only if this supervisor has ended too, and then it is replaced
	}
	return fd, nil
}

func recordFailure(err error) {
	link.mu.Lock()
	defer link.mu.Unlock()
	link.state.Failure = err.Error()
}
