package harness

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// ProcessorTime returns the user and system time that a process has used. It needs Linux.
func ProcessorTime(pid int) (time.Duration, error) {
	clock := int32(^pid<<3 | 2) // as clock_getcpuclockid(3) makes it; /proc has only steps of 10 ms
	var t unix.Timespec
	if err := unix.ClockGettime(clock, &t); err != nil {
		return 0, fmt.Errorf("the processor time of process %d: %w", pid, err)
	}
	return time.Duration(t.Nano()), nil
}

// ResidentMemory returns the memory of a process in kB. It needs Linux.
func ResidentMemory(pid int) (kB int, err error) { return readMemory(pid, "VmRSS:") }

// PeakMemory returns the highest ResidentMemory that a process has had.
func PeakMemory(pid int) (kB int, err error) { return readMemory(pid, "VmHWM:") }

// OwnMemory returns the resident memory in kB of processes and of their children, without mapped files such as their program.
func OwnMemory(pids ...int) (sum int, err error) {
	for _, pid := range slices.Concat(pids, findChildren(pids)) {
		kB, err := readMemory(pid, "RssAnon:")
		if err != nil {
			return 0, err
		}
		sum += kB
	}
	return sum, nil
}

func readMemory(pid int, field string) (kB int, err error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := bytes.Cut(status, []byte(field))
	_, err = fmt.Sscan(string(rest), &kB)
	return kB, err
}

// ProcessorMeter counts the processor time of processes and of their present children, such as supervisors, as
// NAME_cpu_us.
func ProcessorMeter(name string, pids ...int) Meter {
	return meterProcesses(name, slices.Concat(pids, findChildren(pids)))
}

// ClientMeter counts the processor time of this process, which makes the load.
func ClientMeter() Meter { return meterProcesses("client", []int{os.Getpid()}) }

func meterProcesses(name string, pids []int) Meter {
	return func(context.Context) (Figures, error) {
		var sum time.Duration
		for _, pid := range pids {
			used, err := ProcessorTime(pid)
			if err != nil {
				return nil, err
			}
			sum += used
		}
		return Figures{{name + "_cpu_us", float64(sum.Microseconds())}}, nil
	}
}

// AwaitQuiet waits until processes use less than a tenth of a processor together, but for at most ten seconds.
func AwaitQuiet(ctx context.Context, pids ...int) error {
	const step, steps = 200 * time.Millisecond, 50
	meters := []Meter{meterProcesses("", pids)}
	for range steps {
		used, err := PerOperation(ctx, meters, func() (int, error) { return 1, Sleep(ctx, step) })
		if err != nil || used[0].Value < float64(step.Microseconds())/10 {
			return err
		}
	}
	return nil
}

// BusiestMeter counts the processor time of the process that has used most between two readings, as busiest_cpu_us. With a
// machine for each process, that one would limit the rate.
func BusiestMeter(pids ...int) Meter {
	var total time.Duration
	last := make([]time.Duration, len(pids))
	return func(context.Context) (Figures, error) {
		var most time.Duration
		for i, pid := range pids {
			used, err := ProcessorTime(pid)
			if err != nil {
				return nil, err
			}
			most = max(most, used-last[i])
			last[i] = used
		}
		total += most
		return Figures{{"busiest_cpu_us", float64(total.Microseconds())}}, nil
	}
}

// SleepMeter counts how often the threads of processes and of their present children have gone to sleep, as
// NAME_sleeps. These are the voluntary context switches. They include the threads of Go's runtime, which pprof omits.
func SleepMeter(name string, pids ...int) Meter {
	pids = slices.Concat(pids, findChildren(pids))
	return func(context.Context) (Figures, error) {
		sum := 0
		for _, pid := range pids {
			sleeps, err := countSleeps(pid)
			if err != nil {
				return nil, err
			}
			sum += sleeps
		}
		return Figures{{name + "_sleeps", float64(sum)}}, nil
	}
}

// countSleeps adds up the threads that a process has now. Go's threads rarely end.
func countSleeps(pid int) (sum int, err error) {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, thread := range threads {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/status", pid, thread.Name())) // empty if the thread has ended
		sum += parseSleeps(status)
	}
	return sum, err
}

// parseSleeps returns the voluntary context switches in a thread's file status, or 0.
func parseSleeps(status []byte) (sleeps int) {
	_, rest, _ := bytes.Cut(status, []byte("\nvoluntary_ctxt_switches:"))
	_, _ = fmt.Sscan(string(rest), &sleeps)
	return sleeps
}

func findChildren(parents []int) (children []int) {
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		stat, _ := os.ReadFile(dir + "/stat") // empty if the process has ended
		if slices.Contains(parents, parseParent(stat)) {
			pid, _ := strconv.Atoi(filepath.Base(dir))
			children = append(children, pid)
		}
	}
	return children
}

// parseParent returns the parent in a line of /proc/PID/stat, or 0. The program's name stands in parentheses, and may
// hold anything.
func parseParent(stat []byte) int {
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	if len(fields) < 2 {
		return 0
	}
	parent, _ := strconv.Atoi(string(fields[1]))
	return parent
}
