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
	if link.fd != 0 || adoptLink() {
		return nil
	}
	if os.Getpid() == 1 {
		path, err := os.Executable()
		if err != nil {
			return err
		}
		return becomeParent(path, os.Args)
	}
	f, err := startBeside()
	if err != nil {
		return err
	}
	link.fd, err = unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	_ = f.Close()
	return err
}

// Exec replaces this process with a supervised program. It returns only on
// failure.
func Exec(args []string) error {
	path, err := exec.LookPath(args[0])
	if err != nil {
		return err
	}
	if os.Getpid() == 1 {
		return becomeParent(path, args)
	}
	f, err := startBeside()
	if err != nil {
		return err
	}
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD, 0) // the program inherits it
	if err != nil {
		return err
	}
	env, err := linkEnv(f, fd)
	if err != nil {
		return err
	}
	return syscall.Exec(path, args, append(environ(), env))
}

// startBeside starts a supervisor as a child of this process, and returns the
// socket to it.
func startBeside() (*os.File, error) {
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

// becomeParent replaces this process with a supervisor that runs the program at
// path as its child. It returns only on failure.
func becomeParent(path string, args []string) error {
	return syscall.Exec("/proc/self/exe", args, append(environ(), roleVar+"="+roleParent+path))
}

// environ returns this process's environment without this package's variables.
func environ() []string {
	return slices.DeleteFunc(os.Environ(), func(e string) bool {
		return strings.HasPrefix(e, roleVar+"=") || strings.HasPrefix(e, linkVar+"=")
	})
}
