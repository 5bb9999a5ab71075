package raftlog

import "os"

// writebackBytes is how much of a snapshot is written before the disk gets it.
const writebackBytes = 4 << 20

// writeback has a file go to the disk while it is written. Raft syncs a snapshot at its end
// only: then all of it would go at once, and the log's writes would wait behind it, for
// seconds where the state is large.
type writeback struct {
	file *os.File
	// flush begins to write a range, and waits until the range before it is written.
	flush          func(file *os.File, from, to int64)
	written, begun int64
}

// wrote notes that n bytes more are in the file.
func (w *writeback) wrote(n int) {
	w.written += int64(n)
	if w.file != nil && w.written-w.begun >= writebackBytes {
		w.flush(w.file, w.begun, w.written)
		w.begun = w.written
	}
}

func (w *writeback) close() {
	if w.file != nil {
		_ = w.file.Close() // it was only read
	}
	w.file = nil
}
