package raftlog

import "os"

// writebackBytes is how much of a snapshot is written between flushes.
const writebackBytes = 4 << 20

// writeback flushes a file to the disk while it is written. Raft syncs a
// snapshot only at its end. That would flush it all at once, and delay the
// log's writes, for seconds if the state is large.
type writeback struct {
	file *os.File
	// flush starts writing a range to the disk, and waits for the ranges before
	// it.
	flush          func(file *os.File, from, to int64)
	written, begun int64
}

// addWritten records n more written bytes, and flushes if enough have
// accumulated.
func (w *writeback) addWritten(n int) {
	w.written += int64(n)
	if w.file != nil && w.written-w.begun >= writebackBytes {
		w.flush(w.file, w.begun, w.written)
		w.begun = w.written
	}
}

func (w *writeback) close() {
	if w.file != nil {
		_ = w.file.Close() // opened read-only
	}
	w.file = nil
}
