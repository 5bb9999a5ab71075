// Package livefile caches a value that is loaded from files, and reloads it
// when they change.
package livefile

import (
	"crypto/tls"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
)

// Value holds a value that is loaded from files.
type Value[T any] struct {
	load  func() (T, error)
	files []string
	log   *slog.Logger
	value atomic.Pointer[T]

	mu      sync.Mutex
	seen    []fs.FileInfo // the state of the files at the last successful load
	lastErr string        // the last error, logged once
}

// Open returns a Value that load reads from files, and the error of the first
// load. Reloads are logged to log, which may be nil.
func Open[T any](load func() (T, error), log *slog.Logger, files ...string) (*Value[T], error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	v := &Value[T]{load: load, files: files, log: log}
	v.seen = v.statFiles()
	value, err := load()
	v.value.Store(&value)
	if err == nil {
		Register(v, files[0], (*Value[T]).reload)
	}
	return v, err
}

// Get reloads the value if the files have changed, and returns it. It returns
// the previous value if they cannot be loaded, for example because only one of
// two has been replaced so far. It also does so while another call is reading
// them, so a hung disk blocks only one caller.
func (v *Value[T]) Get() T {
	if v.mu.TryLock() {
		v.refresh()
		v.mu.Unlock()
	}
	return *v.value.Load()
}

// refresh reloads the value if the files have changed. After a failure it
// retries at every call, because a fix such as chmod may not change their size
// or time.
func (v *Value[T]) refresh() {
	files := v.statFiles()
	if slices.EqualFunc(files, v.seen, isSameFileVersion) {
		v.lastErr = ""
		return
	}
	value, err := v.load()
	if err != nil {
		if err.Error() != v.lastErr {
			v.lastErr = err.Error()
			v.log.Warn("a file has changed and cannot be loaded; its former content stays in use", "file", v.files[0], "err", err)
		}
		return
	}
	v.value.Store(&value)
	v.seen, v.lastErr = files, ""
	v.log.Info("a file that has changed was loaded again", "file", v.files[0])
}

// statFiles returns each file's info, or nil for a missing file.
func (v *Value[T]) statFiles() []fs.FileInfo {
	infos := make([]fs.FileInfo, len(v.files))
	for i, name := range v.files {
		if info, err := os.Stat(name); err == nil {
			infos[i] = info
		}
	}
	return infos
}

// isSameFileVersion also compares file identity, because a replacement may have the
// same size and time.
func isSameFileVersion(a, b fs.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

// OpenCertificate returns a function for tls.Config.GetCertificate that serves
// the certificate in two files, and reloads it when they change.
func OpenCertificate(certFile, keyFile string, log *slog.Logger) (func(*tls.ClientHelloInfo) (*tls.Certificate, error), error) {
	v, err := Open(func() (*tls.Certificate, error) {
		cert, err := tls.LoadX509KeyPair(certFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("cannot load the certificate from %s and %s: %w", certFile, keyFile, err)
		}
		return &cert, nil
	}, log, certFile, keyFile)
	if err != nil {
		return nil, err
	}
	return func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return v.Get(), nil }, nil
}
