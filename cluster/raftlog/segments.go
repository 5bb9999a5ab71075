package raftlog

import (
	"fmt"
	"slices"

	"github.com/hashicorp/raft-wal/types"
)

// segmentBytesFor returns the size of the log's segments on a file system of the given size, which is 0 if it is
// unknown. A small disk gets small segments, because space is allocated and freed a segment at a time.
func segmentBytesFor(diskBytes uint64) int {
	if diskBytes == 0 {
		return walSegmentBytes
	}
	return int(min(max(diskBytes/128>>20<<20, 4<<20), walSegmentBytes))
}

// Segments describes the files of a log. Trimming deletes a file only when all its entries have gone.
type Segments struct {
	Starts []uint64 // the index of the first entry that each file was written with, in order; at least one
	Bytes  uint64   // the size of each file
}

// OldestWithin returns the first index of the newest files that together have the given size, beside the file that takes
// the appends.
func (s Segments) OldestWithin(bytes uint64) uint64 {
	files := uint64(len(s.Starts) - 1)
	return s.Starts[files-min(files, bytes/s.Bytes)]
}

// FirstAfter returns the start of the first file that has no entry up to index, or 0 if there is no such file.
func (s Segments) FirstAfter(index uint64) uint64 {
	if i := slices.IndexFunc(s.Starts, func(start uint64) bool { return start > index }); i >= 0 {
		return s.Starts[i]
	}
	return 0
}

// Segments returns the files that are on the disk now. A store without files counts as a single one, which begins at its
// first entry.
func (l *Log) Segments() (Segments, error) {
	if w, ok := l.store.(*walLog); ok {
		return w.segments()
	}
	first, err := l.store.FirstIndex()
	return Segments{Starts: []uint64{first}, Bytes: walSegmentBytes}, err
}

// EndSegment makes the next append the last of its file.
func (l *Log) EndSegment() {
	if w, ok := l.store.(*walLog); ok {
		w.files.sealNext.Store(true)
	}
}

func (l *walLog) segments() (Segments, error) {
	s := Segments{Bytes: uint64(l.files.segmentBytes)}
	names, err := l.files.ListDir(l.path)
	if err != nil {
		return s, err
	}
	for _, name := range names {
		var start, id uint64
		if _, err := fmt.Sscanf(name, "%d-%x.wal", &start, &id); err == nil {
			s.Starts = append(s.Starts, start)
		}
	}
	if len(s.Starts) == 0 {
		return s, fmt.Errorf("%s has no segment", l.path)
	}
	slices.Sort(s.Starts)
	return s, nil
}

// sealingWriter seals its segment early after Log.EndSegment. The library calls Sealed after each append, and begins the
// next segment if this one is sealed.
type sealingWriter struct {
	types.SegmentWriter
	files *deferredFiles
}

func (w sealingWriter) Sealed() (sealed bool, indexStart uint64, err error) {
	sealed, indexStart, err = w.SegmentWriter.Sealed()
	if !w.files.sealNext.Swap(false) || sealed || err != nil {
		return sealed, indexStart, err
	}
	// Otherwise a crash could leave the seal behind a torn append, which would count as damage.
	if err := w.files.runDeferredSync(); err != nil {
		return false, 0, err
	}
	indexStart, err = w.ForceSeal()
	return err == nil, indexStart, err
}
