package localcluster

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// spawner starts child processes from one OS thread that lives as long as the
// spawner. On Linux a child's parent-death signal fires when the thread that
// started it exits, not the process.
type spawner struct {
	jobs chan func()
	done chan struct{}
	once sync.Once
}

func newSpawner() *spawner {
	s := &spawner{jobs: make(chan func()), done: make(chan struct{})}
	go func() {
		defer close(s.done)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		for job := range s.jobs {
			job()
		}
	}()
	return s
}

// close ends the thread. No call of start may be in progress.
func (s *spawner) close() {
	s.once.Do(func() { close(s.jobs) })
	<-s.done
}

// Process is a child process. A goroutine waits for it to exit.
type Process struct {
	cmd  *exec.Cmd
	Done chan struct{}
	err  error // result of Wait; valid once Done is closed
	log  string
}

// start runs bin with its output appended to the file log.
func (s *spawner) start(bin string, args []string, log string) (*Process, error) {
	f, err := os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close() // the child has its own descriptor
	cmd := exec.Command(bin, args...)
	cmd.Stdout, cmd.Stderr = f, f
	cmd.Env = childEnv(os.Environ())
	p, err := s.startCommand(cmd)
	if err == nil {
		p.log = log
	}
	return p, err
}

// startCommand starts cmd in a process group of its own.
func (s *spawner) startCommand(cmd *exec.Cmd) (*Process, error) {
	cmd.SysProcAttr = childAttr()
	started := make(chan error, 1)
	s.jobs <- func() { started <- cmd.Start() }
	if err := <-started; err != nil {
		return nil, fmt.Errorf("starting %s: %w", cmd.Path, err)
	}
	p := &Process{cmd: cmd, Done: make(chan struct{})}
	go func() {
		defer close(p.Done)
		p.err = cmd.Wait()
	}()
	return p, nil
}

// childEnv removes the BATON_ variables, which are meant for this process.
func childEnv(env []string) []string {
	var out []string
	for _, e := range env {
		if !strings.HasPrefix(e, "BATON_") {
			out = append(out, e)
		}
	}
	return out
}

func (p *Process) PID() int { return p.cmd.Process.Pid }

// Signal sends sig. It is not an error if the process has exited.
func (p *Process) Signal(sig os.Signal) error {
	err := p.cmd.Process.Signal(sig)
	if errors.Is(err, os.ErrProcessDone) {
		return nil
	}
	return err
}

// ExitCode returns the exit code of an ended process, or -1 if a signal ended
// it.
func (p *Process) ExitCode() int { return p.cmd.ProcessState.ExitCode() }

// Ended reports whether the process has ended.
func (p *Process) Ended() bool {
	select {
	case <-p.Done:
		return true
	default:
		return false
	}
}

// Kill ends the process at once, stopped or not, and waits for it.
func (p *Process) Kill() {
	_ = p.Signal(syscall.SIGKILL)
	<-p.Done
}

// Terminate sends SIGTERM and waits up to limit, then kills the process. It
// returns nil only if the process exited by itself with status 0.
func (p *Process) Terminate(limit time.Duration) error {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	t := time.NewTimer(limit)
	defer t.Stop()
	select {
	case <-p.Done:
		return p.err
	case <-t.C:
		p.Kill()
		return fmt.Errorf("it did not end within %s of SIGTERM", limit)
	}
}

// Tail returns the last lines of the process's output, for an error message.
func (p *Process) Tail(lines int) string {
	const tailBytes = 4 << 10
	f, err := os.Open(p.log)
	if err != nil {
		return ""
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && info.Size() > tailBytes {
		_, _ = f.Seek(-tailBytes, 2)
	}
	buf := make([]byte, tailBytes)
	n, _ := f.Read(buf)
	all := strings.Split(strings.TrimSpace(string(buf[:n])), "\n")
	if len(all) > lines {
		all = all[len(all)-lines:]
	}
	return strings.Join(all, " | ")
}

// userHz is the number of clock ticks per second in /proc, a constant of the
// kernel's interface.
const userHz = 100

// CPU returns the processor time that the process has used so far; 0 where the
// system does not report it.
func (p *Process) CPU() time.Duration {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
	if err != nil {
		return 0
	}
	// The command name, in parentheses, may contain any character. User and
	// system time are the 12th and 13th fields after it.
	f := bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:])
	if len(f) < 13 {
		return 0
	}
	user, _ := strconv.ParseInt(string(f[11]), 10, 64)
	system, _ := strconv.ParseInt(string(f[12]), 10, 64)
	return time.Duration(user+system) * (time.Second / userHz)
}
