//go:build linux

package supervise

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/baton-cluster/baton/test/rig"
)

// asNode makes this binary a program that holds a notice for the address in it.
const asNode = "TEST_NODE"

func TestMain(m *testing.M) {
	if to := os.Getenv(asNode); to != "" {
		node(to)
		return
	}
	os.Exit(m.Run())
}

// node prints its id and that of its supervisor, and exits with the number of the
// signal that it gets.
func node(to string) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM)
	if err := Start(); err != nil {
		fmt.Println(err)
		return
	}
	for _, text := range []string{"outdated", "ended"} {
		if err := Hold(Notice{Datagram: []byte(text), To: []string{to}}); err != nil {
			fmt.Println(err)
			return
		}
	}
	fmt.Println(os.Getpid(), childOf(os.Getpid()))
	got := <-signals
	for childOf(os.Getpid()) != 0 && !hasLiveLink() { // a replacement has not got the notice yet
		syscall.Nanosleep(&syscall.Timespec{Nsec: 1e6}, nil)
	}
	os.Exit(int(got.(syscall.Signal)))
}

// hasLiveLink reports whether a supervisor has the other end of this process's socket.
func hasLiveLink() bool {
	link.mu.Lock()
	defer link.mu.Unlock()
	n, _ := unix.Poll([]unix.PollFd{{Fd: int32(link.fd)}}, 0)
	return n == 0
}

// childOf returns the id of a child of the process, or 0 if it has none.
func childOf(pid int) (child int) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // each has its own
	for _, t := range threads {
		list, _ := os.ReadFile(t)
		_, _ = fmt.Sscan(string(list), &child)
	}
	return child
}

// run starts args as a process whose nodes report to port, and returns it with the
// node's id and that of the supervisor beside it.
func run(t *testing.T, port net.PacketConn, env string, args ...string) (cmd *exec.Cmd, node, beside int) {
	t.Helper()
	cmd = exec.Command(os.Args[0])
	cmd.Args = args
	cmd.Env = append(os.Environ(), asNode+"="+port.LocalAddr().String(), env)
	out, err := cmd.StdoutPipe()
	rig.Must(t, err)
	rig.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	line, err := bufio.NewReader(out).ReadString('\n')
	rig.Must(t, err)
	if _, err := fmt.Sscan(line, &node, &beside); err != nil || (beside == 0) != strings.HasPrefix(env, roleVar) {
		t.Fatalf("the node prints %q", line) // 0 would be this process's group
	}
	return cmd, node, beside
}

func listen(t *testing.T) net.PacketConn {
	port, err := net.ListenPacket("udp", "127.0.0.1:0")
	rig.Must(t, err)
	t.Cleanup(func() { _ = port.Close() })
	return port
}

// next returns the next datagram, and answers it.
func next(t *testing.T, port net.PacketConn) string {
	t.Helper()
	buf := make([]byte, 100)
	n, from, err := port.ReadFrom(buf)
	rig.Must(t, err)
	_, _ = port.WriteTo([]byte{1}, from)
	return string(buf[:n])
}

// quiet fails if a datagram has arrived.
func quiet(t *testing.T, port net.PacketConn, when string) {
	t.Helper()
	c, err := net.Dial("udp", port.LocalAddr().String())
	rig.Must(t, err)
	defer c.Close()
	_, err = c.Write([]byte("mark"))
	rig.Must(t, err)
	if got := next(t, port); got != "mark" {
		t.Fatalf("%q was sent %s", got, when)
	}
}

// inState waits until a process is in one of the states of /proc/PID/stat, X if it is
// no more.
func inState(t *testing.T, pid int, states string) {
	t.Helper()
	for {
		state := "X"
		if b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)); err == nil {
			state = strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))[0]
		}
		if strings.Contains(states, state) {
			return
		}
		syscall.Nanosleep(&syscall.Timespec{Nsec: 1e6}, nil)
	}
}

// ready waits until a supervisor ignores SIGTERM: that is the last that it does before
// it waits.
func ready(t *testing.T, pid int) {
	t.Helper()
	for {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		rig.Must(t, err)
		_, rest, _ := strings.Cut(string(status), "SigIgn:")
		ignored, err := strconv.ParseUint(strings.Fields(rest)[0], 16, 64)
		rig.Must(t, err)
		if ignored&(1<<(syscall.SIGTERM-1)) != 0 {
			return
		}
		syscall.Nanosleep(&syscall.Timespec{Nsec: 1e6}, nil)
	}
}

// TestDeathIsReported: a stopped process is alive, and a killed one is dead.
func TestDeathIsReported(t *testing.T) {
	port := listen(t)
	cmd, node, beside := run(t, port, "", os.Args[0])
	ready(t, beside)
	rig.Must(t, syscall.Kill(beside, syscall.SIGTERM)) // as for all processes of a service
	rig.Must(t, syscall.Kill(node, syscall.SIGSTOP))
	inState(t, node, "T")
	quiet(t, port, "for a process that is stopped")
	rig.Must(t, syscall.Kill(node, syscall.SIGKILL))
	if got := next(t, port); got != "ended" {
		t.Fatalf("%q was sent", got)
	}
	_ = cmd.Wait()
}

// TestSupervisorIsReplaced: the node lives on, and the next supervisor reports its end.
func TestSupervisorIsReplaced(t *testing.T) {
	port := listen(t)
	cmd, node, beside := run(t, port, "", os.Args[0])
	for range 2 {
		rig.Must(t, syscall.Kill(beside, syscall.SIGKILL))
		inState(t, beside, "X")
		for beside = 0; beside == 0; beside = childOf(node) {
			syscall.Nanosleep(&syscall.Timespec{Nsec: 1e6}, nil)
		}
		ready(t, beside)
	}
	quiet(t, port, "when the supervisor was killed")
	rig.Must(t, syscall.Kill(node, syscall.SIGTERM))
	if got := next(t, port); got != "ended" {
		t.Fatalf("%q was sent", got)
	}
	_ = cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != int(syscall.SIGTERM) {
		t.Errorf("the node ended with status %d", code)
	}
}

// TestParent: the first process of a container passes signals on, and returns the exit
// status.
func TestParent(t *testing.T) {
	for signal, want := range map[syscall.Signal]int{syscall.SIGTERM: int(syscall.SIGTERM), syscall.SIGKILL: 128 + int(syscall.SIGKILL)} {
		port := listen(t)
		cmd, node, _ := run(t, port, roleVar+"="+roleParent+os.Args[0], os.Args[0])
		if node == cmd.Process.Pid {
			t.Fatal("the node has no parent")
		}
		if signal == syscall.SIGKILL {
			rig.Must(t, syscall.Kill(node, signal))
		} else {
			rig.Must(t, cmd.Process.Signal(signal))
		}
		if got := next(t, port); got != "ended" {
			t.Fatalf("%q was sent", got)
		}
		_ = cmd.Wait()
		if code := cmd.ProcessState.ExitCode(); code != want {
			t.Errorf("%v: status %d, want %d", signal, code, want)
		}
	}
}

// TestGrandchildIsNotSupervised: a shell that started the node may end before it.
func TestGrandchildIsNotSupervised(t *testing.T) {
	port := listen(t)
	cmd, node, _ := run(t, port, roleVar+"="+roleParent+"/bin/sh", "/bin/sh", "-c", os.Args[0]+" & wait")
	shell := 0
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", node))
	rig.Must(t, err)
	_, err = fmt.Sscan(strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))[1], &shell)
	rig.Must(t, err)
	if shell == cmd.Process.Pid {
		t.Skip("this shell runs the node in its own process")
	}
	rig.Must(t, syscall.Kill(shell, syscall.SIGKILL))
	_ = cmd.Wait()
	quiet(t, port, "while the node lives")
	rig.Must(t, syscall.Kill(node, syscall.SIGKILL))
}
