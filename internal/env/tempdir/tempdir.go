// Package tempdir makes temporary directories that do not outlast their process, even if it is killed.
package tempdir

import (
	"errors"
	"os"
	"os/exec"
	"syscall"
)

// janitor deletes the directory $0 when its input ends, which happens when the process that has started it ends.
const janitor = `read _; exec rm -rf -- "$0"`

// New creates a private directory in TMPDIR, like os.MkdirTemp. The caller must call remove.
func New(pattern string) (dir string, remove func() error, err error) {
	if dir, err = os.MkdirTemp("", pattern); err != nil {
		return "", nil, err
	}
	cmd := exec.Command("/bin/sh", "-c", janitor, dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // a signal to this process's group must not reach it
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil { // as in an image without a shell, whose files end with the container
		return dir, func() error { return os.RemoveAll(dir) }, nil
	}
	return dir, func() error {
		err := errors.Join(os.RemoveAll(dir), input.Close())
		_ = cmd.Wait() // it has had nothing to do, or fails like RemoveAll
		return err
	}, nil
}
