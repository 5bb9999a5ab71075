package livefile

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/test/rig"
)

// TestFilesAreLoadedAgain: a renewed certificate is used without a restart, and
// half of a pair never is.
func TestFilesAreLoadedAgain(t *testing.T) {
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "web.crt"), filepath.Join(dir, "web.key")
	now := time.Now()
	if _, err := OpenCertificate(certFile, keyFile, nil); err == nil {
		t.Fatal("files that are not there were loaded")
	}
	pkitest.WriteCert(t, certFile, keyFile, "one")
	get, err := OpenCertificate(certFile, keyFile, slog.New(slog.DiscardHandler))
	rig.Must(t, err)
	shows := func(want string) {
		t.Helper()
		cert, err := get(nil)
		rig.Must(t, err)
		if got := cert.Leaf.DNSNames[0]; got != want {
			t.Errorf("the certificate is that of %s, not %s", got, want)
		}
	}
	later := func(name string, at time.Time) { rig.Must(t, os.Chtimes(name, at, at)) }
	oldKey, err := os.ReadFile(keyFile)
	rig.Must(t, err)
	pkitest.WriteCert(t, certFile, keyFile, "two")
	newKey, err := os.ReadFile(keyFile)
	rig.Must(t, err)
	rig.Must(t, os.WriteFile(keyFile, oldKey, 0o600))
	later(certFile, now.Add(time.Minute))
	shows("one") // the key is still the former one
	rig.Must(t, os.WriteFile(keyFile, newKey, 0o600))
	later(keyFile, now.Add(time.Minute))
	shows("two")
}

// TestFileReplacedByOneLikeIt: a new file with the size and time of the former one is noticed,
// as tools that install files may set all times alike.
func TestFileReplacedByOneLikeIt(t *testing.T) {
	file, at := filepath.Join(t.TempDir(), "file"), time.Unix(1, 0)
	write := func(name, text string) {
		t.Helper()
		rig.Must(t, os.WriteFile(name, []byte(text), 0o600))
		rig.Must(t, os.Chtimes(name, at, at))
	}
	write(file, "one")
	v, err := Open(func() (string, error) { b, err := os.ReadFile(file); return string(b), err }, nil, file)
	rig.Must(t, err)
	write(file+".new", "two")
	rig.Must(t, os.Rename(file+".new", file))
	if got := v.Get(); got != "two" {
		t.Errorf("got %q", got)
	}
}

// TestLoadsAgainAfterAnError: a file that could not be read is loaded once it can be, though it
// did not change again. While one caller reads it, others get the former value.
func TestLoadsAgainAfterAnError(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	rig.Must(t, os.WriteFile(file, nil, 0o600))
	load := func() (string, error) { return "one", nil }
	v, err := Open(func() (string, error) { return load() }, slog.New(slog.DiscardHandler), file)
	rig.Must(t, err)
	rig.Must(t, os.WriteFile(file, []byte("two"), 0o600))
	load = func() (string, error) { return "", os.ErrPermission }
	if got := v.Get(); got != "one" {
		t.Errorf("while the file cannot be read: %q", got)
	}
	load = func() (string, error) {
		if got := v.Get(); got != "one" {
			t.Errorf("while another caller reads the file: %q", got)
		}
		return "two", nil
	}
	if got := v.Get(); got != "two" {
		t.Errorf("the file can be read again: %q", got)
	}
}

// TestReloadAll: a file is loaded even if its size and time are the same, and an error keeps its
// former content.
func TestReloadAll(t *testing.T) {
	registry.sources = nil // of other tests
	file, stamp := filepath.Join(t.TempDir(), "key"), time.Now()
	put := func(text string) {
		rig.Must(t, os.WriteFile(file, []byte(text), 0o600))
		rig.Must(t, os.Chtimes(file, stamp, stamp))
	}
	put("old")
	v, err := Open(func() ([]byte, error) { return os.ReadFile(file) }, nil, file)
	rig.Must(t, err)
	put("new")
	if loaded, _ := ReloadAll(); !slices.Contains(loaded, file) || string(v.Get()) != "new" {
		t.Errorf("loaded %v, the value is %q", loaded, v.Get())
	}
	rig.Must(t, os.Remove(file))
	if loaded, errs := ReloadAll(); slices.Contains(loaded, file) || len(errs) == 0 || string(v.Get()) != "new" {
		t.Errorf("without the file: loaded %v, errors %v, the value is %q", loaded, errs, v.Get())
	}
}
