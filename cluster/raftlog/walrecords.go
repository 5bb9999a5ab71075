package raftlog

import (
	"bytes"
	"io"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/internal/env/scratch"
)

// recordOverheadBytes is enough for a record's fields beside its data and extensions.
const recordOverheadBytes = 64

// recordEncoder is a walCodec that encodes all appends in the same memory. The library passes an empty buffer for each
// record, and has copied the records when its append returns.
type recordEncoder struct {
	walCodec
	mu     sync.Mutex // held during an append
	memory scratch.Buffer
	unused []byte // the part of memory for the remaining records of the append
}

// appendRecords appends entries to the library's log.
func (l *walLog) appendRecords(logs []*raft.Log) error {
	size := 0
	for _, entry := range logs {
		size += recordBytesMax(entry)
	}
	e := &l.encoder
	e.mu.Lock()
	defer e.mu.Unlock()
	e.unused = slices.Grow(e.memory.Take(), size)[:size]
	e.memory.Keep(e.unused)
	defer func() { e.unused = nil }()
	return l.WAL.StoreLogs(logs)
}

func (e *recordEncoder) Encode(entry *raft.Log, w io.Writer) error {
	size := recordBytesMax(entry)
	if b, ok := w.(*bytes.Buffer); ok && b.Len() == 0 && size <= len(e.unused) {
		*b, e.unused = *bytes.NewBuffer(e.unused[:0:size]), e.unused[size:]
	}
	return e.walCodec.Encode(entry, w)
}

func recordBytesMax(entry *raft.Log) int {
	return len(entry.Data) + len(entry.Extensions) + recordOverheadBytes
}
