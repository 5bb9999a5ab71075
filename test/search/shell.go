package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

const (
	// hangLimit is far above the time of any seed. A seed that reaches it hangs.
	hangLimit = 30 * time.Minute
	// logDir keeps the output of the seeds that have failed.
	logDir = "run/search"
)

// build makes the targets that the entries need, each once.
func build(ctx context.Context, list []entry) error {
	args := []string{"--no-print-directory", "--silent"}
	for _, e := range list {
		args = append(args, e.needs...)
	}
	cmd := exec.CommandContext(ctx, "make", args...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("the build has failed: %w", err)
	}
	return os.MkdirAll(logDir, 0o755)
}

// runSeed is a runner. It ends all processes that the command has left behind.
func runSeed(ctx context.Context, name, command string) (string, error) {
	log, err := os.Create(filepath.Join(logDir, name+".log"))
	if err != nil {
		return "", err
	}
	defer log.Close()
	ctx, cancel := context.WithTimeoutCause(ctx, hangLimit, fmt.Errorf("it still ran after %v", hangLimit))
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	failure := cmd.Wait()
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it fails if none is left
	output, err := os.ReadFile(log.Name())
	if failure != nil {
		return string(output), fmt.Errorf("%w; see %s", errors.Join(failure, context.Cause(ctx)), log.Name())
	}
	return string(output), errors.Join(err, os.Remove(log.Name()))
}
