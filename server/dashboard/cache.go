package dashboard

import (
	"sync"
	"time"
)

// cache shares responses among viewers, so that the cluster's work does not grow with their number.
// It never removes an entry, so keys must come from a small set. The zero value is ready for use.
type cache struct {
	entries sync.Map // of *cacheEntry
}

type cacheEntry struct {
	mu      sync.Mutex // held during a fetch
	expires time.Time
	value   any
	err     error
}

// get returns the result of the latest fetch for key if it ended within maxAge, and otherwise calls
// fetch. Concurrent callers wait for one fetch. Errors are cached too.
func (c *cache) get(key string, maxAge time.Duration, fetch func() (any, error)) (any, error) {
	entry, _ := c.entries.LoadOrStore(key, &cacheEntry{})
	e := entry.(*cacheEntry)
	e.mu.Lock()
	defer e.mu.Unlock()
	if !time.Now().Before(e.expires) {
		e.value, e.err = fetch()
		e.expires = time.Now().Add(maxAge)
	}
	return e.value, e.err
}
