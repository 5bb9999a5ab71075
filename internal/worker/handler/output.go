package handler

import (
	"encoding/json"

	"github.com/baton-cluster/baton/internal/wire"
)

// addOutputs pushes a task's outputs, and appends them to its list.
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

// dropEndedOutputs removes the outputs of the tasks that a handler has ended. It could read them until it returned.
func (tx *Tx) dropEndedOutputs() {
	drop := func(id *wire.TimerID) {
		if id.IsTask() {
			tx.over.drafts.remove(tx.over.base, wire.OutputList(id.GetName(), id.GetKey()))
		}
	}
	drop(tx.over.removed)
	for _, c := range tx.timers {
		if c.GetCancel() {
			drop(c.GetId())
		}
	}
}

// withoutPushedValues leaves out the values that the items of a Write share with its pushes.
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

// OutputPage is a part of what a task has pushed.
type OutputPage struct {
	// Outputs holds the JSON of topic.Output values.
	Outputs []json.RawMessage `json:"outputs"`
	// Next is the number of outputs up to the end of the page, and More reports whether further ones follow.
	Next uint64 `json:"next"`
	More bool   `json:"more"`
}

// ReadOutput returns the outputs of a task that follow its first after outputs. It fails like View.Read.
func ReadOutput(from Reader, task, key string, after uint64) (OutputPage, error) {
	page, err := from.Read(
		&wire.Read{Collection: wire.OutputList(task, key), List: true, After: wire.ListKey(after), Limit: wire.PageItemsMax},
	)
	out := OutputPage{Outputs: []json.RawMessage{}, Next: after + uint64(len(page.GetItems())), More: page.GetMore()}
	for _, item := range page.GetItems() {
		out.Outputs = append(out.Outputs, item.GetValue())
	}
	return out, err
}
