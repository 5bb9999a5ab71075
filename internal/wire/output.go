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
	// AllCollectionsMax bounds the collections of a session together with those lists.
	AllCollectionsMax = CollectionsMax + AlarmsMax

	outputPrefix = "output:"
)

// OutputList returns the name of the list with a task's output. An app's task may be named with or without its type.
func OutputList(task, key string) string {
	sum := sha256.Sum256([]byte(task[strings.IndexByte(task, ':')+1:] + "/" + key))
	return outputPrefix + hex.EncodeToString(sum[:12])
}

// IsOutputList reports whether a collection has the output of a task.
func IsOutputList(name string) bool { return strings.HasPrefix(name, outputPrefix) }

// OutputOf returns the item that keeps a task's push.
func OutputOf(push []byte) []byte { return push[bytes.IndexByte(push, '\n')+1:] }

// ResolvedCollections returns the Write's changes of collections, with the values of the items that refer to its pushes.
// An item whose push does not exist is empty.
func (w *Write) ResolvedCollections() []*CollectionChange {
	changes := w.GetCollections()
	for i, c := range changes {
		if len(c.GetItems()) == 0 || !IsOutputList(c.GetName()) {
			continue
		}
		resolved := &CollectionChange{Name: c.Name, List: c.List, Clear: c.Clear, Last: c.Last}
		for _, item := range c.Items {
			if n := int(item.GetPush()); 0 < n && n <= len(w.Pushes) {
				item = &ItemChange{Key: item.Key, Value: OutputOf(w.Pushes[n-1])}
			}
			resolved.Items = append(resolved.Items, item)
		}
		changes = slices.Clone(changes)
		changes[i] = resolved
	}
	return changes
}
