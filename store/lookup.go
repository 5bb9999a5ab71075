package store

import "sync"

// A B-tree lookup needs an item that holds the key, and that item escapes to the heap.
// These allocations were a sixth of a node's total during a drain, so the items are
// pooled. A single shared item would not do, because reads run concurrently.
var (
	seekRows       = sync.Pool{New: func() any { return new(row) }}
	seekWorkers    = sync.Pool{New: func() any { return new(worker) }}
	seekMigrations = sync.Pool{New: func() any { return new(migration) }}
	seekJobs       = sync.Pool{New: func() any { return new(job) }}
)

func (s *Store) row(id string) *row {
	key := seekRows.Get().(*row)
	key.id = id
	e, ok := s.sessions.Get(slot{live: key})
	key.id = ""
	seekRows.Put(key)
	if !ok {
		return nil
	}
	return s.rowOf(e)
}

func (s *Store) worker(id string) *worker {
	key := seekWorkers.Get().(*worker)
	key.id = id
	w, _ := s.workers.Get(key)
	key.id = ""
	seekWorkers.Put(key)
	return w
}

func (s *Store) migration(id uint64) *migration {
	key := seekMigrations.Get().(*migration)
	key.id = id
	m, _ := s.migrations.Get(key)
	seekMigrations.Put(key)
	return m
}

func (s *Store) job(id uint64) *job {
	key := seekJobs.Get().(*job)
	key.id = id
	j, _ := s.jobs.Get(key)
	seekJobs.Put(key)
	return j
}

// hasRow reports whether a session has a row, without unpacking it.
func (s *Store) hasRow(id string) bool {
	_, ok := s.sessions.Get(slot{live: rowWithID(id)})
	return ok
}
