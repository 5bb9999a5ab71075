// Package damage harms the files of a stopped node, for the tests of P2 in the simulation, on real processes and in
// jepsen-lite.
package damage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// File is a kind of file or directory in a data directory.
type File struct {
	Name    string
	pattern string
	oldest  bool // otherwise the newest match
}

// Files lists all kinds that a node reads at its start.
var Files = []File{
	{Name: "newest segment", pattern: "wal/*.wal"},
	{Name: "oldest segment", pattern: "wal/*.wal", oldest: true},
	{Name: "log metadata", pattern: "wal/wal-meta.db"},
	{Name: "vote", pattern: "wal/vote.db"},
	{Name: "log directory", pattern: "wal"},
	{Name: "snapshot state", pattern: "snapshots/*[0-9]/state.bin"},
	{Name: "snapshot metadata", pattern: "snapshots/*[0-9]/meta.json"},
	{Name: "snapshot directory", pattern: "snapshots"},
	{Name: "rows", pattern: "state/checkpoint-*/*.sst"},
	{Name: "large values", pattern: "state/checkpoint-*/*.blob"},
	{Name: "database manifest", pattern: "state/checkpoint-*/MANIFEST-*"},
	{Name: "database directory", pattern: "state"},
	{Name: "identity", pattern: "node.json"},
	{Name: "cluster record", pattern: "cluster.json"},
	{Name: "place", pattern: "place.json"},
	{Name: "data directory", pattern: "."},
}

// Find returns the path of the file in a data directory, or an error if there is none.
func (f File) Find(dir string) (string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, f.pattern))
	// The names hold numbers, so a longer name is newer.
	slices.SortStableFunc(paths, func(a, b string) int { return len(a) - len(b) })
	switch {
	case err != nil || len(paths) == 0 || f.oldest && len(paths) == 1:
		return "", errors.Join(err, fmt.Errorf("%s has no %s", dir, f.Name))
	case f.oldest:
		return paths[0], nil
	}
	return paths[len(paths)-1], nil
}

// Way is a way to damage a file.
type Way struct {
	Name string
	// InPlace ways look like a crash if they hit what a voter has logged in its last ten seconds.
	InPlace bool
	// change returns the file's new content. It is nil for a file that is removed.
	change func(data []byte) []byte
}

// Ways lists the ways in which P2 allows a file to be damaged.
var Ways = []Way{
	{Name: "missing"},
	{Name: "empty", change: func([]byte) []byte { return nil }},
	{Name: "cut", change: func(data []byte) []byte { return data[:middle(data)] }},
	{Name: "blank", change: func(data []byte) []byte { return make([]byte, len(data)) }},
	{Name: "half blank", InPlace: true, change: func(data []byte) []byte {
		clear(data[middle(data):])
		return data
	}},
	{Name: "flipped bit", InPlace: true, change: func(data []byte) []byte {
		if len(data) > 0 {
			data[middle(data)] ^= 1
		}
		return data
	}},
}

// middle returns the offset of the middle one of the bytes that are not zero.
func middle(data []byte) int {
	left := (len(data) - bytes.Count(data, []byte{0})) / 2
	return max(0, slices.IndexFunc(data, func(b byte) bool {
		if b != 0 {
			left--
		}
		return left < 0
	}))
}

// Apply damages the file at path, or all files below it.
func (w Way) Apply(path string) error {
	if w.change == nil {
		return os.RemoveAll(path)
	}
	return filepath.WalkDir(path, func(file string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.Contains(strings.TrimPrefix(file, path), "damaged-") {
			return err
		}
		data, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		return os.WriteFile(file, w.change(data), 0o600)
	})
}
