package restore

import (
	"bufio"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"os"
)

// lengthBytes is the size of the length that precedes each record of a spool.
const lengthBytes = 4

// spool is an unlinked temporary file of records. Each record is encrypted by itself, with a key that only this process
// has, so records can be read in any order. After flush, reads may run concurrently.
type spool struct {
	file   *os.File
	out    *bufio.Writer // keeps its first error
	cipher cipher.AEAD
	size   int64
	sealed []byte // a buffer for append
}

// span is a range of bytes in a spool's file. It begins and ends at the boundaries of records.
type span struct{ From, To int64 }

func newSpool() (*spool, error) {
	key := make([]byte, 32)
	rand.Read(key)
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, err
	}
	f, err := os.CreateTemp("", "baton-sessions-*")
	if err != nil {
		return nil, errTemporaryFile(err)
	}
	_ = os.Remove(f.Name()) // if it stays, nobody has its key
	return &spool{file: f, out: bufio.NewWriterSize(f, pageBytes), cipher: aead}, nil
}

func errTemporaryFile(err error) error {
	return fmt.Errorf("%w; set TMPDIR to a directory with room for the selected sessions", err)
}

// append adds a record. flush reports its error.
func (s *spool) append(record []byte) {
	s.sealed = binary.BigEndian.AppendUint32(s.sealed[:0], uint32(len(record)+s.cipher.Overhead()))
	s.sealed = s.cipher.Seal(s.sealed, nil, record, nil)
	s.size += int64(len(s.sealed))
	_, _ = s.out.Write(s.sealed)
}

func (s *spool) flush() error {
	if err := s.out.Flush(); err != nil {
		return errTemporaryFile(err)
	}
	return nil
}

func (s *spool) close() { _ = s.file.Close() }

func (s *spool) open(records span) *spoolReader {
	const bufferBytesMax = 4 << 10
	size := records.To - records.From
	in := bufio.NewReaderSize(io.NewSectionReader(s.file, records.From, size), int(min(size, bufferBytesMax)))
	return &spoolReader{in: in, cipher: s.cipher, left: size}
}

// spoolReader reads the records of a span.
type spoolReader struct {
	in     *bufio.Reader
	cipher cipher.AEAD
	left   int64
}

func (r *spoolReader) hasNext() bool { return r.left > 0 }

func (r *spoolReader) next() ([]byte, error) {
	var length [lengthBytes]byte
	_, err := io.ReadFull(r.in, length[:])
	record := make([]byte, min(int64(binary.BigEndian.Uint32(length[:])), r.left))
	if err == nil {
		_, err = io.ReadFull(r.in, record)
	}
	if err == nil {
		r.left -= int64(lengthBytes + len(record))
		record, err = r.cipher.Open(record[:0], nil, record, nil)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the temporary file of the sessions: %w", err)
	}
	return record, nil
}
