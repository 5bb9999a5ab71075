package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"regexp"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/backup/transfer"
	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// copyBytesMax is far above the size of the largest manifest.
	copyBytesMax = 1 << 20
	// listAttempts bounds how often List begins again because the cluster has changed its manifest meanwhile.
	listAttempts = 4
)

// ManifestCopy describes a copy of the manifest at the target, by the parts of its name. It is JSON, and not encrypted,
// because it has only indexes, times and sizes.
type ManifestCopy struct {
	Chain ChainID
	// Index is that of the state from which the copy was taken.
	Index uint64
	Bytes int64
}

// Name returns the file's name.
func (c ManifestCopy) Name() string {
	return fmt.Sprintf("%smanifest.%012d.%d.json", c.Chain.Prefix(), c.Index, c.Bytes)
}

var copyNamePattern = regexp.MustCompile(
	`^` + regexp.QuoteMeta(NamePrefix) + `([0-9a-f]+)\.([a-z0-9-]+)\.([0-9a-f]+)\.manifest\.(\d+)\.(\d+)\.json$`,
)

func parseCopyName(name string) (c ManifestCopy, ok bool) {
	m := copyNamePattern.FindStringSubmatch(name)
	if m == nil {
		return ManifestCopy{}, false
	}
	// A part that cannot be parsed makes the names differ.
	c.Chain = ChainID{m[1], m[2], m[3]}
	c.Index, _ = strconv.ParseUint(m[4], 10, 64)
	c.Bytes, _ = strconv.ParseInt(m[5], 10, 64)
	return c, c.Name() == name
}

// EncodeCopy returns the name and the content of a copy of the manifest in p, the progress of a chain at an index.
func EncodeCopy(chain ChainID, index uint64, p *wire.ArchiveProgress) (name string, content []byte, err error) {
	content, err = protojson.MarshalOptions{UseProtoNames: true}.Marshal(manifestOf(p))
	return ManifestCopy{Chain: chain, Index: index, Bytes: int64(len(content))}.Name(), content, err
}

// NewestCopy returns the newest copy of the manifest, or the zero value.
func (c *Chain) NewestCopy() ManifestCopy {
	if len(c.Copies) == 0 {
		return ManifestCopy{}
	}
	return c.Copies[len(c.Copies)-1]
}

// List is ListFiles, but gives each chain the manifest that it has at the target.
//
// A listing is no snapshot: it may have a manifest, and lack a file that was written just before. So List believes a loss
// only if the listing before had the same copy of the manifest.
func List(ctx context.Context, t backup.Target, prefix string) (chains []*Chain, err error) {
	var seen []ManifestCopy
	for range listAttempts {
		chains, err = ListFiles(ctx, t, prefix)
		if err != nil {
			return nil, err
		}
		isSettled := true
		for _, c := range chains {
			if len(c.Copies) == 0 {
				continue
			}
			if err := c.readManifest(ctx, t); err != nil {
				return nil, err
			}
			isWhole := c.Manifest != nil && len(c.Losses()) == 0 && len(c.MissingBases()) == 0
			isSettled = isSettled && (isWhole || slices.Contains(seen, c.NewestCopy()))
			seen = append(seen, c.NewestCopy())
		}
		if isSettled {
			break
		}
	}
	return chains, nil
}

// readManifest reads the newest copy of the manifest. It leaves the chain without one if that file is gone or damaged.
func (c *Chain) readManifest(ctx context.Context, t backup.Target) error {
	name := c.NewestCopy().Name()
	file, _, err := t.Open(transfer.Patiently(ctx), name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var content []byte
	if err == nil {
		defer file.Close()
		content, err = io.ReadAll(io.LimitReader(file, copyBytesMax))
	}
	if err != nil {
		return fmt.Errorf("cannot read %s in %v: %w", name, t, err)
	}
	m := &wire.ArchiveManifest{}
	if (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(content, m) == nil {
		c.setEarlierManifest(m)
	}
	return nil
}

// manifestOf returns a copy of a cell's manifest whose last run is the one that the next segment will extend. That run
// is empty after a gap.
func manifestOf(p *wire.ArchiveProgress) *wire.ArchiveManifest {
	m := proto.CloneOf(p.GetManifest())
	m.AddRun(&wire.ArchivedFile{First: p.GetIndex() + 1, Last: p.GetIndex(), UnixUs: p.GetUnixUs()})
	return m
}

// setEarlierManifest is SetManifest for a result of manifestOf that is older than the listing. A cell writes a copy after
// each gap, before its next segment. So all later segments belong to the last run.
func (c *Chain) setEarlierManifest(m *wire.ArchiveManifest) {
	for _, f := range c.Files() {
		if n := len(m.Runs); n > 0 && !f.IsBase() && f.Last > m.Runs[n-1].Last {
			m.Runs[n-1].Last = f.Last
			m.Runs[n-1].UnixUs = f.Time.UnixMicro()
		}
	}
	c.SetManifest(m)
}
