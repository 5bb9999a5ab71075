package rpcnet

import (
	"encoding/binary"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
)

const (
	// frameHeaderBytes precede each frame: its length, big-endian.
	frameHeaderBytes = 4
	// A reader's buffer has firstStepBytes, and then at most stepFactor times the bytes that have arrived. So a peer that
	// announces a large frame and sends nothing costs little.
	firstStepBytes = 2 << 10
	stepFactor     = 4
	// FrameKeepBytes is the size up to which a stream keeps a buffer for its next frame.
	FrameKeepBytes = 64 << 10
)

// ReadFrame reads one frame: a four-byte big-endian length, which may be zero,
// and that many bytes. It returns the body, in buf's memory if it fits, so the
// body is valid until buf is used again.
//
// It fails with FRAME_TOO_LARGE if the length exceeds limit; nothing is allocated
// then, and the caller must close r. It returns io.EOF if r ends between
// frames, io.ErrUnexpectedEOF if it ends within a frame, and otherwise r's
// error.
func ReadFrame(r io.Reader, limit int, buf []byte) ([]byte, error) {
	// The header is read into buf too, so that it does not escape to the heap.
	buf = slices.Grow(buf[:0], frameHeaderBytes)[:frameHeaderBytes]
	if _, err := io.ReadFull(r, buf); err != nil {
		return nil, err
	}
	announced := binary.BigEndian.Uint32(buf)
	if uint64(announced) > uint64(limit) {
		return nil, wire.Errorf(
			wire.Code_FRAME_TOO_LARGE,
			"a frame of %d bytes was announced; at most %d are allowed here",
			announced,
			limit,
		)
	}
	size := int(announced)
	buf = buf[:0]
	for len(buf) < size {
		at := len(buf)
		end := min(size, max(cap(buf), firstStepBytes, stepFactor*at))
		buf = slices.Grow(buf, end-at)[:end]
		if _, err := io.ReadFull(r, buf[at:]); err != nil {
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
	}
	return buf, nil
}

// AppendFrame appends m as one frame to dst and returns the extended slice. If
// m exceeds max bytes, it returns dst unchanged and FRAME_TOO_LARGE.
func AppendFrame(dst []byte, m proto.Message, max int) ([]byte, error) {
	size := proto.Size(m)
	if size > max {
		return dst, wire.Errorf(
			wire.Code_FRAME_TOO_LARGE,
			"a message of %d bytes does not fit a frame of at most %d; send less at a time",
			size,
			max,
		)
	}
	out := slices.Grow(dst, frameHeaderBytes+size)
	out = binary.BigEndian.AppendUint32(out, uint32(size))
	body := len(out)
	// Size has just been computed, and is most of the cost of encoding.
	out, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(out, m)
	if err != nil {
		return dst, err
	}
	if len(out)-body != size {
		return dst, wire.Errorf(wire.Code_INTERNAL, "a message changed while it was being encoded")
	}
	return out, nil
}
