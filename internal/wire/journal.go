package wire

import "strings"

// A task that has steps keeps their outcomes in a map of its session, the journal, until the task has ended.

const (
	// JournalNamesMax and JournalBytesMax bound the journal of one task.
	JournalNamesMax = 4096
	JournalBytesMax = 16 << 20
	// StepNameBytesMax bounds the name of a step or a wait, without its prefix.
	StepNameBytesMax = 256
	// StepPrefix and WaitPrefix begin the keys of a journal. They differ so that no handler can resolve a step.
	StepPrefix = "step:"
	WaitPrefix = "wait:"

	journalPrefix = "steps:"
)

// Journal returns the name of the map with a task's steps. An app's task may be named with or without its type.
func Journal(task, key string) string { return journalPrefix + hashTask(task, key) }

// IsJournal reports whether a collection has the steps of a task.
func IsJournal(name string) bool { return strings.HasPrefix(name, journalPrefix) }

// StepName returns the name of the step or wait that has the given key in a journal.
func StepName(key string) string {
	_, name, _ := strings.Cut(key, ":")
	return name
}

// KeepsResult reports whether the timer has a task that has ended, and whose result waits for an operator because the
// result handler has failed.
func (t *Timer) KeepsResult() bool { return t.GetId().IsTask() && t.KeepsFailure() && !t.IsHeld() }

// IsHeld reports whether the timer has a task that cannot go on at present. The reason is kept like a failure,
// so that operators find it, but the task has not ended: it is tried again, by itself or by an operator.
func (t *Timer) IsHeld() bool {
	return t.GetId().IsTask() && t.KeepsFailure() && t.GetState().GetResult() == nil
}
