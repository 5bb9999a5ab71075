package history

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"time"
)

// file is a bounded list of records on disk. Each record is a line with its Unix time in
// microseconds, a space, and JSON. When the file exceeds bytesMax it replaces the file with the
// suffix ".1". Writes are not synced, and damaged lines are skipped. It is not safe for concurrent use.
type file[T any] struct {
	path     string
	bytesMax int64
}

func (f file[T]) olderPath() string { return f.path + ".1" }

// droppedPath is an empty file that exists once records have been dropped.
func (f file[T]) droppedPath() string { return f.path + ".dropped" }

func (f file[T]) append(at time.Time, record T) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if err := f.rotateIfFull(); err != nil {
		return err
	}
	out, err := os.OpenFile(f.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	// The line break comes first, so that it also ends a line that was written in part.
	_, err = fmt.Fprintf(out, "\n%d %s", at.UnixMicro(), text)
	return errors.Join(err, out.Close())
}

func (f file[T]) rotateIfFull() error {
	if info, err := os.Stat(f.path); err != nil || info.Size() < f.bytesMax {
		return nil
	}
	if _, err := os.Stat(f.olderPath()); err == nil {
		if err := os.WriteFile(f.droppedPath(), nil, 0o600); err != nil {
			return err
		}
	}
	return os.Rename(f.path, f.olderPath())
}

// read calls fn for the records with a time from since on, in the order in which they were written.
// truncated is true if such records may have been dropped.
func (f file[T]) read(since time.Time, fn func(time.Time, T)) (truncated bool, err error) {
	_, err = os.Stat(f.droppedPath())
	truncated = err == nil
	err = f.scanLines(func(at time.Time, text []byte) {
		var record T
		if at.Before(since) {
			truncated = false
		} else if json.Unmarshal(text, &record) == nil {
			fn(at, record)
		}
	})
	return truncated, err
}

// last returns the latest record and its time, which is zero if there is no record.
func (f file[T]) last() (at time.Time, record T, err error) {
	var latest []byte
	err = f.scanLines(func(t time.Time, text []byte) {
		if json.Valid(text) {
			at, latest = t, append(latest[:0], text...)
		}
	})
	if err == nil && !at.IsZero() {
		err = json.Unmarshal(latest, &record)
	}
	return at, record, err
}

// lineBytesMax is above the size of the largest record.
const lineBytesMax = 16 << 20

// scanLines calls fn with the time and the JSON of each line. text is valid only during the call.
func (f file[T]) scanLines(fn func(at time.Time, text []byte)) error {
	for _, path := range []string{f.olderPath(), f.path} {
		in, err := os.Open(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return err
		}
		lines := bufio.NewScanner(in)
		lines.Buffer(make([]byte, 64<<10), lineBytesMax)
		for lines.Scan() {
			stamp, text, found := bytes.Cut(lines.Bytes(), []byte(" "))
			if us, err := strconv.ParseInt(string(stamp), 10, 64); found && err == nil {
				fn(time.UnixMicro(us).UTC(), text)
			}
		}
		if err := errors.Join(lines.Err(), in.Close()); err != nil {
			return err
		}
	}
	return nil
}
