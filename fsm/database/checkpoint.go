package database

import (
	"errors"
	"fmt"
	"slices"
	"sync"
)

// Checkpoint describes the durable files with all rows of a database at one moment. They stay on the disk while it is
// held.
type Checkpoint struct {
	Name  string `json:"name"` // of its subdirectory
	Files []File `json:"files"`
	// Erased is the mark of the last Compaction.Erase that the files have been through, or 0.
	Erased uint64 `json:"erased,omitempty"`
}

// Bytes returns the size of the checkpoint's files.
func (c *Checkpoint) Bytes() (n int64) {
	for _, f := range c.Files {
		n += f.Bytes
	}
	return n
}

// Hold keeps a checkpoint until Release. The checkpoint is held already, or an earlier process has written it.
func (d *Dir) Hold(c *Checkpoint) {
	d.hold(c.Name)
	d.setErased(c.Name, c.Erased)
	for _, f := range c.Files {
		d.fs.record(d.path(c.Name, f.Name), f)
	}
}

// Release ends one hold of a checkpoint. The last deletes it.
func (d *Dir) Release(c *Checkpoint) { d.release(c.Name) }

// PendingCheckpoint is a checkpoint that is being written.
type PendingCheckpoint struct {
	stopped    <-chan struct{} // that of the DB, like writer
	writer     *sync.WaitGroup
	checkpoint *Checkpoint
	done       chan struct{}
}

// Checkpoint begins to write a checkpoint of the present state. Call it between commits.
func (db *DB) Checkpoint() *PendingCheckpoint {
	p := &PendingCheckpoint{stopped: db.stopped, writer: &db.writer, done: make(chan struct{})}
	db.freeze(p)
	return p
}

// Wait returns the checkpoint when it is durable. The caller holds it. Wait fails if the database has stopped.
func (p *PendingCheckpoint) Wait() (*Checkpoint, error) {
	select {
	case <-p.done:
	case <-p.stopped:
		p.writer.Wait()
	}
	if p.checkpoint == nil {
		return nil, errStopped
	}
	return p.checkpoint, nil
}

func (db *DB) finishCheckpoint(p *PendingCheckpoint) (err error) {
	if p.checkpoint, err = db.writeCheckpoint(); err == nil {
		close(p.done)
	}
	return err
}

// writeCheckpoint returns a checkpoint of what pebble has flushed. The caller holds it.
func (db *DB) writeCheckpoint() (_ *Checkpoint, err error) {
	d, in := db.dir, db.newest.Load()
	c := &Checkpoint{Name: d.newName("checkpoint"), Erased: in.erased}
	d.setErased(c.Name, c.Erased)
	if err = in.Checkpoint(d.path(c.Name)); err == nil {
		c.Files, err = d.describeFiles(c.Name)
	}
	if err != nil {
		d.Release(c)
		return nil, err
	}
	return c, nil
}

func (d *Dir) describeFiles(subdir string) (files []File, err error) {
	names, err := d.fs.List(d.path(subdir))
	slices.Sort(names)
	for _, name := range names {
		f, ok := d.fs.lookup(d.path(subdir, name))
		if !ok {
			return nil, fmt.Errorf("the checksum of %s is unknown", d.path(subdir, name))
		}
		files = append(files, f)
	}
	return files, err
}

// Export durably puts a checkpoint, which the caller holds, into the directory of another Dir at path. The two share
// their large files.
func (d *Dir) Export(c *Checkpoint, path string) error {
	to := d.fs.PathJoin(path, c.Name)
	if err := d.copyFilesTo(d.cfg.FS, c, to); err != nil { // without sums, or CheckFiles would expect the files to stay
		return err
	}
	return errors.Join(d.syncDir(to), d.syncDir(path))
}
