package rig

import (
	"encoding/binary"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"unicode/utf16"
)

// DataDir is t.TempDir on a tmpfs, if the machine has one with room. Other programs can stall a disk for seconds, which
// nodes take for a fault. A benchmark gets the disk, and so should a test of durability.
func DataDir(t testing.TB) string {
	t.Helper()
	const tmpfs, freeBytesMin = "/dev/shm", 4 << 30
	var stat syscall.Statfs_t
	hasRoom := syscall.Statfs(tmpfs, &stat) == nil && stat.Bavail*uint64(stat.Bsize) >= freeBytesMin
	if _, isBenchmark := t.(*testing.B); isBenchmark || !hasRoom {
		return t.TempDir()
	}
	dir, err := os.MkdirTemp(tmpfs, "baton-test-")
	Must(t, err)
	t.Cleanup(func() { Must(t, os.RemoveAll(dir)) })
	return dir
}

// Logger returns a logger for the nodes of a test. If the test fails, its log is kept in a file. With BATON_TEST_LOG=1 the
// log goes to standard error instead, and has the debug level.
func Logger(t testing.TB) *slog.Logger {
	t.Helper()
	if os.Getenv("BATON_TEST_LOG") != "" {
		return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	file, err := os.CreateTemp("", "baton-test-*.log")
	Must(t, err)
	t.Cleanup(func() {
		Must(t, file.Close())
		if t.Failed() {
			t.Log("the log is in", file.Name())
		} else {
			Must(t, os.Remove(file.Name()))
		}
	})
	return slog.New(slog.NewTextHandler(file, nil))
}

// KeepLogs copies the files dir/*.log to a directory that outlasts the test, if the test fails.
func KeepLogs(t testing.TB, dir string) {
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		kept, err := os.MkdirTemp("", "baton-test-logs-")
		Must(t, err)
		names, err := fs.Glob(os.DirFS(dir), "*.log")
		Must(t, err)
		for _, name := range names {
			log, err := os.ReadFile(filepath.Join(dir, name))
			Must(t, err)
			Must(t, os.WriteFile(filepath.Join(kept, name), log, 0o600))
		}
		t.Log("the logs are in", kept)
	})
}

// SavedForms returns a text file as different editors and shells save it.
func SavedForms(text string) [][]byte {
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+crlf)))
	return [][]byte{[]byte(text), []byte(strings.TrimSpace(text)), []byte(crlf), []byte("\ufeff" + text), wide}
}
