package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/cluster/raftlog"
)

// stateFileBytesMax is the size above which this package refuses to read one of its JSON files, such as NodeFile. These
// files hold little more than ids.
const stateFileBytesMax = 64 << 10

// writeFileSync replaces dir/name atomically and durably: after a power cut the
// file has either the old or the new content.
func writeFileSync(dir, name string, data []byte) error {
	tmp := tempPath(dir, name)
	f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	cerr := f.Close()
	if err == nil {
		err = cerr
	}
	if err != nil {
		return err
	}
	if err := os.Rename(tmp, filepath.Join(dir, name)); err != nil {
		return err
	}
	return raftlog.SyncDir(dir)
}

// tempPath returns the file that writeFileSync writes, and then renames to dir/name.
func tempPath(dir, name string) string { return filepath.Join(dir, name+".tmp") }

func writeJSON(dir, name string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return writeFileSync(dir, name, append(data, '\n'))
}

// readJSON decodes the JSON file dir/name into v, and reports whether the file exists. A missing file is no error.
func readJSON(dir, name string, v any) (bool, error) {
	data, found, err := readStateFile(dir, name)
	if !found || err != nil {
		return false, err
	}
	if err := json.Unmarshal(data, v); err != nil {
		return false, fmt.Errorf("cannot parse %s: %w", filepath.Join(dir, name), err)
	}
	return true, nil
}

func readStateFile(dir, name string) (data []byte, found bool, err error) {
	f, err := os.Open(filepath.Join(dir, name))
	if errors.Is(err, os.ErrNotExist) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = f.Close() }()
	if data, err = io.ReadAll(io.LimitReader(f, stateFileBytesMax+1)); err == nil && len(data) > stateFileBytesMax {
		err = fmt.Errorf("%s is larger than %d bytes", f.Name(), stateFileBytesMax)
	}
	return data, true, err
}

// checksumMember is the text that begins the last member, "checksum", of a JSON file that writeCheckedJSON has written.
// The checksum covers the file's raw bytes before this text, so a build can also verify a file with fields that it does
// not know.
const checksumMember = ",\n  \"checksum\": \""

func appendChecksum(body []byte) []byte {
	return fmt.Appendf(slices.Clip(body), "%s%016x\"\n}\n", checksumMember, xxhash.Sum64(body))
}

// writeCheckedJSON replaces dir/name atomically and durably by the JSON encoding of v, with a checksum added as the
// object's last member. v must encode as an object with at least one member.
func writeCheckedJSON(dir, name string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return writeFileSync(dir, name, appendChecksum(bytes.TrimSuffix(data, []byte("\n}"))))
}

// readCheckedJSON verifies the checksum of a file that writeCheckedJSON has written, and decodes the file into v. It
// reports whether the file exists. If the checksum is missing or wrong, or the JSON is invalid, the error wraps
// raftlog.ErrDamaged.
func readCheckedJSON(dir, name string, v any) (bool, error) {
	data, found, err := readStateFile(dir, name)
	switch body, _, hasChecksum := bytes.Cut(data, []byte(checksumMember)); {
	case !found || err != nil:
	case !hasChecksum:
		err = errors.New("it has no checksum")
	case !bytes.Equal(data, appendChecksum(body)):
		err = errors.New("its checksum is wrong")
	default:
		err = json.Unmarshal(data, v)
	}
	if err != nil {
		return found, raftlog.DamagedFileError(filepath.Join(dir, name), err)
	}
	return found, nil
}
