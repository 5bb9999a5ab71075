package transport

import (
	"encoding/binary"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/wire"
)

// The format of an append stream. A request is its length in four bytes, followed by its fields in
// the order of appendRequest: numbers as unsigned varints, bytes preceded by their length. A response
// is the follower's term and last index in eight bytes each, and one byte that is 1 for success. Fixed
// numbers are big-endian. Another format needs another field in wire.PeerHello.

const (
	lengthBytes   = 4
	responseBytes = 17
)

// appendRequest appends the encoding of req to b.
func appendRequest(b []byte, req *raft.AppendEntriesRequest) []byte {
	start := len(b)
	b = append(b, make([]byte, lengthBytes)...)
	b = appendNumbers(b, uint64(req.ProtocolVersion), req.Term, req.PrevLogEntry, req.PrevLogTerm, req.LeaderCommitIndex)
	b = appendBytes(b, req.ID, req.Addr)
	b = appendNumbers(b, uint64(len(req.Entries)))
	for _, e := range req.Entries {
		b = appendNumbers(b, e.Index, e.Term, uint64(e.Type), uint64(e.AppendedAt.Unix()), uint64(e.AppendedAt.Nanosecond()))
		b = appendBytes(b, e.Data, e.Extensions)
	}
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-lengthBytes))
	return b
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func appendBytes(b []byte, fields ...[]byte) []byte {
	for _, f := range fields {
		b = append(binary.AppendUvarint(b, uint64(len(f))), f...)
	}
	return b
}

// readRequest reads one request. It fails with FRAME_TOO_LARGE, BAD_REQUEST or r's error.
func readRequest(r io.Reader) (*raft.AppendEntriesRequest, error) {
	var head [lengthBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(head[:])
	if size > RequestBytesMax {
		return nil, wire.Errorf(wire.Code_FRAME_TOO_LARGE, "a raft request is over %d bytes", RequestBytesMax)
	}
	f := fieldReader{rest: make([]byte, size)}
	if _, err := io.ReadFull(r, f.rest); err != nil {
		return nil, err
	}
	req := &raft.AppendEntriesRequest{}
	req.ProtocolVersion = raft.ProtocolVersion(f.number())
	req.Term, req.PrevLogEntry, req.PrevLogTerm, req.LeaderCommitIndex = f.number(), f.number(), f.number(), f.number()
	req.ID, req.Addr = f.bytes(), f.bytes()
	count := f.number()
	for range min(count, MaxAppendEntries) {
		req.Entries = append(req.Entries, &raft.Log{
			Index: f.number(), Term: f.number(), Type: raft.LogType(f.number()),
			AppendedAt: time.Unix(int64(f.number()), int64(f.number())).UTC(),
			Data:       f.bytes(), Extensions: f.bytes(),
		})
	}
	if f.malformed || len(f.rest) > 0 || count > MaxAppendEntries {
		return nil, wire.Errorf(wire.Code_BAD_REQUEST, "malformed raft request")
	}
	return req, nil
}

// fieldReader consumes the fields of a request. It returns zero values for malformed fields.
type fieldReader struct {
	rest      []byte
	malformed bool
}

func (f *fieldReader) number() uint64 {
	v, n := binary.Uvarint(f.rest)
	if n <= 0 {
		f.malformed = true
		return 0
	}
	f.rest = f.rest[n:]
	return v
}

func (f *fieldReader) bytes() (b []byte) {
	switch n := f.number(); {
	case n > uint64(len(f.rest)):
		f.malformed = true
	case n > 0:
		b, f.rest = f.rest[:n:n], f.rest[n:]
	}
	return b
}

// writeResponse sends the fields of resp that raft reads from a pipeline.
func writeResponse(w io.Writer, resp *raft.AppendEntriesResponse) error {
	var b [responseBytes]byte
	binary.BigEndian.PutUint64(b[:], resp.Term)
	binary.BigEndian.PutUint64(b[8:], resp.LastLog)
	if resp.Success {
		b[16] = 1
	}
	_, err := w.Write(b[:])
	return err
}

// readResponse reads one response. After an error it is the zero value, which is no success.
func readResponse(r io.Reader) (raft.AppendEntriesResponse, error) {
	var b [responseBytes]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return raft.AppendEntriesResponse{}, err
	}
	return raft.AppendEntriesResponse{
		Term:    binary.BigEndian.Uint64(b[:]),
		LastLog: binary.BigEndian.Uint64(b[8:]),
		Success: b[16] == 1,
	}, nil
}
