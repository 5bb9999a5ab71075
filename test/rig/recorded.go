package rig

import (
	"bytes"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// envRecordWire names the release whose bytes [SameBytes] records; see test/recorded/record.sh.
const envRecordWire = "BATON_RECORD_WIRE"

// SameBytes fails the test unless written equals what each release has recorded under the name, in the folder testdata/wire of
// the test's package. So those releases can read what this build writes. The caller then shows that this build reads the bytes.
func SameBytes(t testing.TB, name string, written []byte) {
	t.Helper()
	if release := os.Getenv(envRecordWire); release != "" {
		dir := filepath.Join("testdata/wire", release)
		Must(t, os.MkdirAll(dir, 0o755))
		Must(t, os.WriteFile(filepath.Join(dir, name+".hex"), []byte(hex.EncodeToString(written)+"\n"), 0o644))
	}
	paths, err := filepath.Glob("testdata/wire/*/" + name + ".hex")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no release has recorded %s: %v", name, err)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		Must(t, err)
		recorded, err := hex.DecodeString(strings.TrimSpace(string(text)))
		Must(t, err)
		if !bytes.Equal(written, recorded) {
			t.Fatalf("%s has\n%x, and this build writes\n%x", path, recorded, written)
		}
	}
}
