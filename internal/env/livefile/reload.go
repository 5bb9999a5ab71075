package livefile

import (
	"fmt"
	"slices"
	"sync"
	"weak"
)

// registry holds the sources of the whole process, because a signal is for the whole process.
var registry struct {
	mu      sync.Mutex
	sources []source
}

// source is a value that ReloadAll loads again.
type source struct {
	name string
	// bind returns the function that reloads the value, or nil if the value was garbage collected.
	bind func() func() error
}

// Register makes ReloadAll call reload(owner) for as long as owner is in use. name is the file or URL
// from which it loads. reload must not refer to owner itself.
func Register[T any](owner *T, name string, reload func(*T) error) {
	ref := weak.Make(owner)
	registry.mu.Lock()
	defer registry.mu.Unlock()
	registry.sources = slices.DeleteFunc(registry.sources, func(s source) bool { return s.bind() == nil })
	registry.sources = append(registry.sources, source{name, func() func() error {
		if owner := ref.Value(); owner != nil {
			return func() error { return reload(owner) }
		}
		return nil
	}})
}

// ReloadAll loads every Value and registered source again, even if its files seem unchanged. It
// returns the names of the sources that were loaded, and an error for each source that keeps its
// former content.
func ReloadAll() (loaded []string, errs []error) {
	registry.mu.Lock()
	sources := slices.Clone(registry.sources)
	registry.mu.Unlock()
	for _, s := range sources {
		reload := s.bind()
		if reload == nil {
			continue
		}
		if err := reload(); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", s.name, err))
		} else {
			loaded = append(loaded, s.name)
		}
	}
	return loaded, errs
}

// reload loads the value unconditionally.
func (v *Value[T]) reload() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	files := v.statFiles()
	value, err := v.load()
	if err == nil {
		v.value.Store(&value)
		v.seen, v.lastErr = files, ""
	}
	return err
}
