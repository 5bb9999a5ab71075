package fsm

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/cespare/xxhash/v2"

	"github.com/baton-cluster/baton/fsm/database"
	"github.com/baton-cluster/baton/internal/wire"
)

// A Raft snapshot holds only a manifest. Between nodes, the content of the checkpoint's files follows it. Numbers are
// big-endian.
//
//	magic     8 bytes "BATONCKP"
//	length    u32, of the body
//	checksum  u64, xxhash64 of the body
//	body      the manifest in JSON
const (
	manifestMagic       = "BATONCKP"
	manifestHeaderBytes = len(manifestMagic) + 4 + 8
	manifestBytesMax    = 64 << 20
)

// manifest describes the state in a checkpoint.
type manifest struct {
	// Index is that of the store. Raft's index of the snapshot may be higher, because the store sees only some entries.
	Index        uint64              `json:"index"`
	Hash         uint64              `json:"hash"`
	FeatureLevel uint32              `json:"feature_level"`
	Checkpoint   database.Checkpoint `json:"checkpoint"`
	FilesFollow  bool                `json:"files_follow,omitempty"`
}

func (m manifest) encode() []byte {
	body, _ := json.Marshal(m) // it has only numbers and strings
	b := binary.BigEndian.AppendUint32([]byte(manifestMagic), uint32(len(body)))
	return append(binary.BigEndian.AppendUint64(b, xxhash.Sum64(body)), body...)
}

// errShortManifest means that further bytes may complete the manifest.
var errShortManifest = errors.New("its manifest is cut off")

// cutManifest decodes the manifest at the start of b, and returns the bytes after it. It fails with WRONG_VERSION if only
// another build can use the checkpoint.
func cutManifest(b []byte) (m *manifest, rest []byte, err error) {
	if len(b) < manifestHeaderBytes {
		return nil, nil, errShortManifest
	}
	header, b := b[:manifestHeaderBytes], b[manifestHeaderBytes:]
	size := int(binary.BigEndian.Uint32(header[len(manifestMagic):]))
	switch {
	case string(header[:len(manifestMagic)]) != manifestMagic || size > manifestBytesMax:
		return nil, nil, errors.New("it has no manifest")
	case len(b) < size:
		return nil, nil, errShortManifest
	case xxhash.Sum64(b[:size]) != binary.BigEndian.Uint64(header[len(manifestMagic)+4:]):
		return nil, nil, errors.New("the checksum of its manifest is wrong")
	}
	m = new(manifest)
	if err := json.Unmarshal(b[:size], m); err != nil {
		return nil, nil, err
	}
	if m.FeatureLevel > wire.FeatureLevel {
		return nil, nil, errNewerFile(fmt.Errorf("feature level %d, this build knows %d", m.FeatureLevel, wire.FeatureLevel))
	}
	if err := wire.CheckOldestLevel("the snapshot", m.FeatureLevel); err != nil {
		return nil, nil, err
	}
	return m, b[size:], nil
}

func readManifest(r io.Reader) (*manifest, error) {
	b, err := io.ReadAll(io.LimitReader(r, int64(manifestHeaderBytes+manifestBytesMax)))
	if err != nil {
		return nil, err
	}
	m, _, err := cutManifest(b)
	return m, err
}
