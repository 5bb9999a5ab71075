package handler

import (
	"encoding/json"

	"github.com/baton-cluster/baton/internal/wire"
)

// addOutputs pushes the values that a task has emitted to the session's clients. It also appends the values to the
// task's list of outputs, a collection from which they can be read again while the task exists.
func (tx *Tx) addOutputs(task *wire.TimerID, pushes [][]byte) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.ended {
		return errEnded
	}
	id := CollectionID{wire.OutputList(task.GetName(), task.GetKey()), true}
	for _, p := range pushes {
		tx.pushes = append(tx.pushes, p)
		number := tx.over.drafts.describe(tx.over.base, id.Name).GetLast() + 1
		tx.changeItem(id, &wire.ItemChange{Key: wire.ListKey(number), Value: wire.OutputOf(p), Push: uint32(len(tx.pushes))})
	}
	return nil
}

// dropEndedOutputs deletes the stored outputs and the journal of each task that this transaction removes, because the
// task was cancelled or its result was handled. It runs after the handler has returned, so that the handler can still read the
// outputs.
func (tx *Tx) dropEndedOutputs() {
	drop := func(id *wire.TimerID) {
		if !id.IsTask() {
			return
		}
		tx.over.drafts.remove(tx.over.base, wire.OutputList(id.GetName(), id.GetKey()))
		if tx.findTimer(id) == nil { // otherwise the task was started again, and the journal is the new task's
			tx.over.drafts.remove(tx.over.base, wire.Journal(id.GetName(), id.GetKey()))
		}
	}
	drop(tx.over.removed)
	for _, c := range tx.timers {
		if c.GetCancel() {
			drop(c.GetId())
		}
	}
}

// withoutPushedValues removes the value from each item that refers to a push of the same Write, as a task's outputs do.
// The log then holds the value only once, in the push. It modifies and returns changes.
func withoutPushedValues(changes []*wire.CollectionChange) []*wire.CollectionChange {
	for _, c := range changes {
		for i, item := range c.Items {
			if item.Push != 0 {
				c.Items[i] = &wire.ItemChange{Key: item.Key, Push: item.Push}
			}
		}
	}
	return changes
}

// OutputPage is one page of the values that a task has emitted.
type OutputPage struct {
	// Outputs holds the JSON of topic.Output values.
	Outputs []json.RawMessage `json:"outputs"`
	// Next is the number of the task's outputs up to the end of this page; pass it to ReadOutput for the next page.
	// More is set if further outputs follow.
	Next uint64 `json:"next"`
	More bool   `json:"more"`
}

// ReadOutput returns a page of the values that the task with the given name and key has emitted. The parameter after is
// the number of outputs to skip. ReadOutput fails like View.Read.
func ReadOutput(from Reader, task, key string, after uint64) (OutputPage, error) {
	read := &wire.Read{Collection: wire.OutputList(task, key), List: true, After: wire.ListKey(after), Limit: wire.PageItemsMax}
	page, err := from.Read(read)
	out := OutputPage{Outputs: []json.RawMessage{}, Next: after + uint64(len(page.GetItems())), More: page.GetMore()}
	for _, item := range page.GetItems() {
		out.Outputs = append(out.Outputs, item.GetValue())
	}
	return out, err
}
