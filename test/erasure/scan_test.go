package erasure

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-cluster/baton/server/resources"
)

// tokenBytes is the length of a marker's token, which has 60 random bits.
const tokenBytes = 12

// marker is a random token that one route stores.
type marker struct {
	route string
	token string
}

func newMarker(route string) marker { return marker{route, rand.Text()[:tokenBytes]} }

// text is what the route stores. It has the token twice, so that compression changes it.
func (m marker) text() string { return m.token + m.token }

// forms returns the token as text, in hexadecimal, and in base64 at each of the three alignments.
func (m marker) forms() [][]byte {
	forms := [][]byte{[]byte(m.token), hex.AppendEncode(nil, []byte(m.token))}
	for skip := range 3 {
		forms = append(forms, base64.StdEncoding.AppendEncode(nil, []byte(m.token[skip:skip+tokenBytes-3])))
	}
	return forms
}

// file is the searchable content of a file.
type file struct {
	path         string
	raw          []byte
	decompressed []byte // of a table or a file of separated values
}

func (f file) has(m marker) bool {
	for _, form := range m.forms() {
		if bytes.Contains(f.raw, form) || bytes.Contains(f.decompressed, form) {
			return true
		}
	}
	return false
}

// hides reports whether only decompression reveals the text of a marker.
func (f file) hides(m marker) bool {
	return bytes.Contains(f.decompressed, []byte(m.text())) && !bytes.Contains(f.raw, []byte(m.text()))
}

// readFiles reads all files below dir. It fails if a file is deleted meanwhile, or if pebble has not finished one.
// Only pebble compresses: the log, the manifests and the history are searched as they are.
func readFiles(dir string) (files []file, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() || entry.Name() == resources.BallastName {
			return err
		}
		raw, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		var decompressed []byte
		switch filepath.Ext(path) {
		case ".sst":
			decompressed, err = decompressTable(raw)
		case ".blob":
			decompressed, err = decompressValues(raw)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		files = append(files, file{path, keepWords(raw), keepWords(decompressed)})
		return nil
	})
	return files, err
}

// keepWords drops the bytes that cannot be part of a marker, which makes a search much faster.
func keepWords(content []byte) (words []byte) {
	start := 0
	for i := 0; i <= len(content); i++ {
		if i < len(content) && content[i] > ' ' && content[i] <= '~' {
			continue
		}
		if i-start >= tokenBytes {
			words = append(append(words, content[start:i]...), ' ')
		}
		start = i + 1
	}
	return words
}

func readableOf(content []byte) (objstorage.Readable, error) {
	return sstable.NewSimpleReadable(vfs.NewMemFile(content))
}

// decompressTable returns all blocks of a table, and then its whole keys, because a block stores a shared prefix once.
// The keys include deletions and obsolete versions.
func decompressTable(raw []byte) ([]byte, error) {
	readable, err := readableOf(raw)
	if err != nil {
		return nil, err
	}
	r, err := sstable.NewReader(context.Background(), readable, sstable.ReaderOptions{})
	if err != nil {
		return nil, err
	}
	defer r.Close()
	layout, err := r.Layout()
	if err != nil {
		return nil, err
	}
	handles := []block.Handle{layout.TopIndex, layout.RangeDel, layout.RangeKey, layout.Properties}
	handles = append(handles, layout.Index...)
	handles = append(handles, layout.ValueBlock...)
	for _, h := range layout.Data {
		handles = append(handles, h.Handle)
	}
	content, err := decompressBlocks(raw, handles)
	if err != nil {
		return nil, err
	}
	keys, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.DebugHandlesBlobContext)
	if err != nil {
		return nil, err
	}
	for kv := keys.First(); kv != nil; kv = keys.Next() {
		content = append(content, kv.K.UserKey...)
	}
	return content, errors.Join(keys.Error(), keys.Close())
}

// valueBlock matches a block in the layout of a file of values, which pebble exports only as text.
var valueBlock = regexp.MustCompile(`(?m)^block \d+: offset=(\d+) length=(\d+)$`)

// decompressValues returns all blocks of a file of separated values, also the values that no table refers to.
func decompressValues(raw []byte) ([]byte, error) {
	readable, err := readableOf(raw)
	if err != nil {
		return nil, err
	}
	r, err := blob.NewFileReader(context.Background(), readable, blob.FileReaderOptions{})
	if err != nil {
		return nil, err
	}
	defer r.Close()
	layout, err := r.Layout()
	if err != nil {
		return nil, err
	}
	var handles []block.Handle
	for _, match := range valueBlock.FindAllStringSubmatch(layout, -1) {
		offset, _ := strconv.ParseUint(match[1], 10, 64)
		length, _ := strconv.ParseUint(match[2], 10, 64)
		handles = append(handles, block.Handle{Offset: offset, Length: length})
	}
	if len(handles) == 0 {
		return nil, errors.New("found no block in the layout " + strings.TrimSpace(layout))
	}
	return decompressBlocks(raw, handles)
}

func decompressBlocks(raw []byte, handles []block.Handle) (content []byte, err error) {
	for _, h := range handles {
		if h.Length == 0 {
			continue
		}
		compressed := raw[h.Offset : h.Offset+h.Length]
		algorithm := block.CompressionIndicator(raw[h.Offset+h.Length]) // the first byte of the trailer
		size, err := block.DecompressedLen(algorithm, compressed)
		if err != nil {
			return nil, err
		}
		plain := make([]byte, size)
		if err := block.DecompressInto(algorithm, compressed, plain); err != nil {
			return nil, err
		}
		content = append(content, plain...)
	}
	return content, nil
}
