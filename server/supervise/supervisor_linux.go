package supervise

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// roleVar is set for a process that is a supervisor.
const (
	roleVar    = "BATON_SUPERVISOR_ROLE"
	roleBeside = "beside"  // supervises its parent, whose process id is the argument
	roleParent = "parent:" // starts and supervises the program whose path follows
)

// A supervisor is the same binary as the node. It branches off in init, before the
// packages that need much memory are initialised.
func init() { runAndExitIfSupervisor() }

// runAndExitIfSupervisor runs the supervisor that roleVar selects, and then exits
// the process. It returns only if this process is not a supervisor.
func runAndExitIfSupervisor() {
	role := os.Getenv(roleVar)
	if role == roleBeside {
		superviseParent()
		os.Exit(0)
	}
	if path, ok := strings.CutPrefix(role, roleParent); ok {
		os.Exit(superviseChild(path))
	}
}

// superviseParent waits until the process that started this one has ended, and
// delivers its notice.
func superviseParent() {
	pid, err := strconv.Atoi(os.Args[len(os.Args)-1])
	if err != nil {
		return
	}
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil || os.Getppid() != pid { // the parent has ended already, and its id may have been reused
		return
	}
	// Signals to all processes of a service or a terminal are meant for the node.
	signal.Ignore(unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGUSR1, unix.SIGUSR2)
	awaitExit(process, firstExtra, pid).Deliver()
}

// firstExtra is the descriptor of exec.Cmd's first extra file.
const firstExtra = 3

// awaitExit blocks until the process has ended, and returns its last notice. By
// then all its threads have ended and its sockets are closed.
func awaitExit(process, link, pid int) (held Notice) {
	fds := []unix.PollFd{{Fd: int32(process), Events: unix.POLLIN}, {Fd: int32(link), Events: unix.POLLIN}}
	for {
		if _, err := unix.Poll(fds, -1); err != nil {
			if errors.Is(err, unix.EINTR) {
				continue
			}
			return Notice{} // the process may still be alive
		}
		ended := fds[0].Revents&unix.POLLIN != 0
		open := false
		if held, open = receiveNotice(link, pid, held); !open {
			fds[1].Fd = -1 // poll ignores it
		}
		if ended {
			return held
		}
	}
}

// superviseChild runs the program at path with this process's arguments, and
// performs the duties of a container's first process: it forwards signals,
// reaps orphans, and returns the program's exit status.
func superviseChild(path string) int {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals)
	pid, link, err := startChild(path)
	if err != nil {
		fmt.Fprintf(os.Stderr, "baton: cannot start %s: %v\n", path, err)
		return 127
	}
	process, err := unix.PidfdOpen(pid, 0) // not reaped yet, so the id cannot have been reused
	go forwardSignals(signals, pid)
	status := make(chan int, 1)
	go reapChildren(pid, status)
	if err == nil { // else the kernel is older than Linux 5.3
		awaitExit(process, link, pid).Deliver()
	}
	return <-status
}

// startChild starts a program and returns its process id and the socket to it.
func startChild(path string) (pid, link int, err error) {
	ours, theirs, err := newLink()
	if err != nil {
		return 0, 0, err
	}
	defer theirs.Close()
	env, err := linkEnv(theirs, firstExtra)
	if err != nil {
		return 0, 0, err
	}
	pid, err = syscall.ForkExec(path, os.Args, &syscall.ProcAttr{
		Env:   append(environWithoutOwnVars(), env),
		Files: []uintptr{0, 1, 2, theirs.Fd()},
		Sys:   &syscall.SysProcAttr{Setpgid: true}, // Ctrl-C comes through forward, once
	})
	if err != nil {
		return 0, 0, err
	}
	link, err = unix.FcntlInt(ours.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	return pid, link, err
}

func forwardSignals(signals <-chan os.Signal, pid int) {
	for s := range signals {
		if n, ok := s.(syscall.Signal); ok && n != unix.SIGCHLD && n != unix.SIGURG && n != unix.SIGPIPE {
			_ = unix.Kill(pid, n)
		}
	}
}

// reapChildren waits for all children: a container's first process inherits orphans.
func reapChildren(child int, status chan<- int) {
	for {
		var s unix.WaitStatus
		pid, err := unix.Wait4(-1, &s, 0, nil)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			status <- 1 // no children are left, and the exit status is unknown
			return
		case pid == child && s.Signaled():
			status <- 128 + int(s.Signal()) // the shell convention
			return
		case pid == child:
			status <- s.ExitStatus()
			return
		}
	}
}
