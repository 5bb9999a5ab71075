package wire

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
)

// A session keeps the pushes of each task in a list, until the task has ended.

const (
	// OutputMethod is the query with which clients read that list.
	OutputMethod = "baton.output"
	// OutputBytesMax bounds such a push, and such an item: a value, and the text around it.
	OutputBytesMax = ValueBytesMax + 2<<10
	// AllCollectionsMax bounds the collections of a session together with those lists, the journals of tasks and the
	// lists of streams.
	AllCollectionsMax = CollectionsMax + 2*AlarmsMax

	outputPrefix = "output:"
)

// OutputList returns the name of the list with a task's output. An app's task may be named with or without its type.
func OutputList(task, key string) string { return outputPrefix + hashTask(task, key) }

func hashTask(task, key string) string {
	sum := sha256.Sum256([]byte(task[strings.IndexByte(task, ':')+1:] + "/" + key))
	return hex.EncodeToString(sum[:12])
}

// IsOutputList reports whether a collection has the output of a task.
func IsOutputList(name string) bool { return strings.HasPrefix(name, outputPrefix) }

// OutputOf returns the item that keeps a task's push.
func OutputOf(push []byte) []byte { return push[bytes.IndexByte(push, '\n')+1:] }

// IsInternalList reports whether Baton keeps a collection for a task or a stream, so that it does not count among the
// session's CollectionsMax.
func IsInternalList(name string) bool {
	return IsOutputList(name) || IsJournal(name) || IsStreamList(name)
}

// ResolvedCollections returns the Write's changes of collections, with the values of the items that refer to its pushes
// or to its shared values. An item keeps a reference that leads nowhere.
func (w *Write) ResolvedCollections() []*CollectionChange {
	changes, isCopy := w.GetCollections(), false
	for i, c := range w.GetCollections() {
		if !slices.ContainsFunc(c.GetItems(), (*ItemChange).isReference) {
			continue
		}
		resolved := &CollectionChange{Name: c.Name, List: c.List, Clear: c.Clear, Last: c.Last}
		for _, item := range c.Items {
			resolved.Items = append(resolved.Items, w.resolveItem(c.Name, item))
		}
		if !isCopy {
			changes, isCopy = slices.Clone(changes), true
		}
		changes[i] = resolved
	}
	return changes
}

func (c *ItemChange) isReference() bool { return c.GetPush() != 0 || c.GetShared() != 0 }

func (w *Write) resolveItem(collection string, item *ItemChange) *ItemChange {
	if n := int(item.GetPush()); 0 < n && n <= len(w.Pushes) && IsOutputList(collection) {
		return &ItemChange{Key: item.Key, Value: OutputOf(w.Pushes[n-1])}
	}
	if n := int(item.GetShared()); 0 < n && n <= len(w.SharedValues) && IsStreamList(collection) {
		return &ItemChange{Key: item.Key, Value: w.SharedValues[n-1]}
	}
	return item
}

// SharedBytes returns the total size of the Write's items that refer to a shared value, which is what they add to the
// session.
func (w *Write) SharedBytes() (total int) {
	if len(w.GetSharedValues()) == 0 {
		return 0
	}
	for _, c := range w.GetCollections() {
		for _, item := range c.GetItems() {
			if n := int(item.GetShared()); 0 < n && n <= len(w.SharedValues) {
				total += len(w.SharedValues[n-1])
			}
		}
	}
	return total
}
