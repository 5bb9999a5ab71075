// Package archive reads a cluster's continuous backup: it names its files, finds the moments that can be restored, and
// replays them. DESIGN.md has the rules. Package archiver writes the files. The package is not a stable API.
//
// It runs in the operator's command wherever it reads a file's content, so no node sees a private key.
package archive

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"regexp"
	"strconv"
	"time"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// ChainID names one Raft log. A recovery or a restore begins another log, and so another chain.
type ChainID struct {
	Cluster string // hexadecimal
	Cell    string
	Log     string // hexadecimal; "0" for the log with which a cluster begins
}

// ChainOf returns the chain to which a state belongs.
func ChainOf(st *state.Reader) ChainID {
	return ChainID{
		Cluster: hex.EncodeToString(st.Cluster().GetClusterId()),
		Cell:    cmp.Or(st.Cells().Own().GetName(), wire.FirstCellName),
		Log:     cmp.Or(hex.EncodeToString(st.Cells().Row().GetLogId()), "0"),
	}
}

func (c ChainID) String() string { return c.Cluster + "." + c.Cell + "." + c.Log }

// NamePrefix begins the name of each file of a chain.
const NamePrefix = backup.NamePrefix + "chain."

// Prefix begins the name of each file of this chain.
func (c ChainID) Prefix() string { return NamePrefix + c.String() + "." }

// File describes a base or a segment by the parts of its name.
type File struct {
	Chain ChainID
	// A segment has the entries from First to Last. A base has the state after Last, and its First is 0.
	First, Last uint64
	// Time is that of the entry Last, in whole milliseconds. A base's may be a little later.
	Time time.Time
	// Sum is the state.BackupPart.Sum after Last, if HasSum is set.
	Sum    uint64
	HasSum bool
	// Stamp is the StampOf the entry Last, or 0 if the name has none.
	Stamp uint32
	// Bytes is the size of the file, if it was listed.
	Bytes int64
	// WrittenBytes is the size with which the file was written, or 0 if that is not known. A segment has it in its name.
	// A base is named before its size is known, so only the manifest has that.
	WrittenBytes int64
}

// TimeOf returns a Unix time in microseconds as a time of the archive.
func TimeOf(unixUS int64) time.Time { return time.UnixMicro(unixUS).UTC().Truncate(time.Millisecond) }

// FormatTime returns a time of the archive in the form that `--at` accepts.
func FormatTime(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

// IsCut reports whether a listed file is empty, or lacks the size with which it was written.
func (f File) IsCut() bool { return f.Bytes == 0 || f.WrittenBytes != 0 && f.Bytes != f.WrittenBytes }

// IsBase reports whether the file is a base.
func (f File) IsBase() bool { return f.First == 0 }

const nameTimeLayout = "20060102T150405.000Z"

// Name returns the file's name. A base is an ordinary backup, and has its suffix.
func (f File) Name() string {
	sum := "x"
	if f.HasSum {
		sum = fmt.Sprintf("%016x", f.Sum)
	}
	end := fmt.Sprintf("%012d.%s.%s", f.Last, f.Time.UTC().Format(nameTimeLayout), sum)
	if f.Stamp != 0 {
		end += fmt.Sprintf("-%08x", f.Stamp)
	}
	if f.IsBase() {
		return f.Chain.Prefix() + "base." + end + backup.NameSuffix
	}
	if f.WrittenBytes != 0 {
		end += fmt.Sprint(".", f.WrittenBytes)
	}
	return f.Chain.SegmentPrefix(f.First) + end + ".seg"
}

// SegmentPrefix begins the name of each segment of this chain whose first entry has the given index.
func (c ChainID) SegmentPrefix(first uint64) string {
	return fmt.Sprintf("%slog.%012d-", c.Prefix(), first)
}

var namePattern = regexp.MustCompile(`^` + regexp.QuoteMeta(NamePrefix) +
	`([0-9a-f]+)\.([a-z0-9-]+)\.([0-9a-f]+)\.(?:base\.|log\.(\d+)-)(\d+)\.(\d{8}T\d{6}\.\d{3}Z)\.([0-9a-f]{16}|x)` +
	`(?:-([0-9a-f]{8}))?(?:\.(\d+))?\.\w+$`)

// ParseName is the inverse of File.Name. ok is false for the name of any other file.
func ParseName(name string) (f File, ok bool) {
	m := namePattern.FindStringSubmatch(name)
	if m == nil {
		return File{}, false
	}
	// A part that cannot be parsed makes the names differ.
	f.Chain, f.HasSum = ChainID{m[1], m[2], m[3]}, m[7] != "x"
	f.First, _ = strconv.ParseUint(m[4], 10, 64)
	f.Last, _ = strconv.ParseUint(m[5], 10, 64)
	f.Time, _ = time.Parse(nameTimeLayout, m[6])
	f.Sum, _ = strconv.ParseUint(m[7], 16, 64)
	stamp, _ := strconv.ParseUint(m[8], 16, 32)
	f.Stamp = uint32(stamp)
	f.WrittenBytes, _ = strconv.ParseInt(m[9], 10, 64)
	return f, f.Name() == name && f.First <= f.Last
}
