package supervise

import (
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Start gives this process a supervisor, unless it has one. The supervisor is
// normally a child of this process. But when a container's first process ends,
// the kernel kills all others. So if this is process 1, Start does not return:
// this process becomes the supervisor, and runs the program again as its child.
func Start() error {
	link.mu.Lock()
	defer link.mu.Unlock()
	if link.fd != 0 || adoptSupervisorSocket() {
		return nil
	}
	if os.Getpid() == 1 {
		path, err := os.Executable()
		if err != nil {
			return err
		}
		return execSupervisorAsParent(path, os.Args)
	}
	fd, err := connectNewSupervisor()
	if err != nil {
		return err
	}
	link.fd = fd
	go replaceSupervisors(fd)
	return nil
}

// connectNewSupervisor starts a supervisor as a child of this process, and returns the descriptor of
// the socket to it.
func connectNewSupervisor() (int, error) {
	f, err := startSupervisorChild()
	if err != nil {
		return 0, err
	}
	defer f.Close()
	return unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 3)
}

// Exec replaces this process with a supervised program. It returns only on
// failure.
func Exec(args []string) error {
	path, err := exec.LookPath(args[0])
	if err != nil {
		return err
	}
	if os.Getpid() == 1 {
		return execSupervisorAsParent(path, args)
	}
	f, err := startSupervisorChild()
	if err != nil {
		return err
	}
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD, 0) // a duplicate without close-on-exec, for the program to inherit
	if err != nil {
		return err
	}
	env, err := linkEnv(f, fd)
	if err != nil {
		return err
	}
	return syscall.Exec(path, args, append(environWithoutOwnVars(), env))
}

// startSupervisorChild starts a supervisor as a child of this process, and returns the
// socket to it.
func startSupervisorChild() (*os.File, error) {
	theirs, ours, err := newLink()
	if err != nil {
		return nil, err
	}
	defer theirs.Close()
	cmd := exec.Command("/proc/self/exe")
	cmd.Args = []string{"baton-supervisor", strconv.Itoa(os.Getpid())}
	cmd.Env = []string{roleVar + "=" + roleBeside, "GOMAXPROCS=1"}
	cmd.Dir = "/"
	cmd.ExtraFiles = []*os.File{theirs}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Ctrl-C is for the node
	if err := cmd.Start(); err != nil {
		_ = ours.Close()
		return nil, err
	}
	go func() { _ = cmd.Wait() }()
	return ours, nil
}

// execSupervisorAsParent replaces this process with a supervisor that runs the program at
// path as its child. It returns only on failure.
func execSupervisorAsParent(path string, args []string) error {
	return syscall.Exec("/proc/self/exe", args, append(environWithoutOwnVars(), roleVar+"="+roleParent+path))
}

// environWithoutOwnVars returns this process's environment without this package's variables.
func environWithoutOwnVars() []string {
	return slices.DeleteFunc(os.Environ(), func(e string) bool {
		return strings.HasPrefix(e, roleVar+"=") || strings.HasPrefix(e, linkVar+"=")
	})
}
