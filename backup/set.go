package backup

import (
	"archive/tar"
	"bufio"
	"io"

	"github.com/baton-cluster/baton/internal/wire"
)

// Set holds the files of one backup: one file for each cell, all with the same Time, or a single file if the
// cluster has never had a second cell.
type Set []Info

// IsComplete reports whether the set has a file of each cell, and each slot is in exactly one of them.
func (s Set) IsComplete() bool {
	var sum uint64
	for _, b := range s {
		sum += b.Sum
	}
	return len(s) > 0 && sum == 0
}

// WriteArchive writes the files of a set to w as a tar archive. open returns the content of a file, which has
// Info.Bytes bytes.
func WriteArchive(w io.Writer, set Set, open func(Info) (io.ReadCloser, error)) error {
	archive := tar.NewWriter(w)
	for _, b := range set {
		r, err := open(b)
		if err != nil {
			return err
		}
		header := &tar.Header{Name: b.Name(), Size: b.Bytes, Mode: 0o600, ModTime: b.Time, Format: tar.FormatGNU}
		if err = archive.WriteHeader(header); err == nil {
			_, err = io.Copy(archive, r)
		}
		_ = r.Close()
		if err != nil {
			return err
		}
	}
	return archive.Close()
}

// ReadArchive calls visit for each file in the output of [WriteArchive], and returns its first error. If r is not
// a tar archive, it calls visit once, with the zero Info and all of r. It fails with SNAPSHOT_BAD if the archive is
// damaged, or has other files.
func ReadArchive(r io.Reader, visit func(Info, io.Reader) error) error {
	const magicAt, magic = 257, "ustar" // in a tar header (POSIX.1-2017, pax)
	buffered := bufio.NewReader(r)
	head, _ := buffered.Peek(magicAt + len(magic))
	if len(head) < magicAt || string(head[magicAt:]) != magic || string(head[:len("BATON")]) == "BATON" {
		return visit(Info{}, buffered)
	}
	for archive := tar.NewReader(buffered); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return wire.Errorf(wire.Code_SNAPSHOT_BAD, "the archive of backups is damaged: %w", err)
		}
		info, ok := ParseName(header.Name)
		if !ok {
			return wire.Errorf(wire.Code_SNAPSHOT_BAD, "the archive has the file %q, which is not a backup", header.Name)
		}
		info.Bytes = header.Size
		if err := visit(info, archive); err != nil {
			return err
		}
	}
}

// FirstInArchive returns the first file in the output of [WriteArchive], and the offset of its content. It fails with
// SNAPSHOT_BAD unless r has all of that file.
func FirstInArchive(r *io.SectionReader) (info Info, offset int64, err error) {
	if header, err := tar.NewReader(r).Next(); err == nil {
		info, ok := ParseName(header.Name)
		offset, _ = r.Seek(0, io.SeekCurrent)
		if info.Bytes = header.Size; ok && info.Bytes <= r.Size()-offset {
			return info, offset, nil
		}
	}
	return Info{}, 0, wire.Errorf(wire.Code_SNAPSHOT_BAD, "the archive of backups is damaged")
}
