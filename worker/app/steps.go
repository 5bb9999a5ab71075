package app

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/task"
)

// This file translates an app's messages about steps for task.Steps, which has the rules.

// stepFields are the fields of a message that concern steps. Each key is a name with wire.StepPrefix or wire.WaitPrefix.
type stepFields struct {
	Step      string          `json:"step"`     // in "step", "commit" and "wait"
	Steps     json.RawMessage `json:"steps"`    // in "steps"
	Attempts  uint32          `json:"attempts"` // in "steps"
	TimeoutMS *float64        `json:"timeout_ms"`

	// Any message of a task may have these.
	Replayed json.RawMessage `json:"replayed"`
	Overlap  *[2]string      `json:"overlap"`
	Mismatch *struct {
		Step    string `json:"step"`
		Message string `json:"message"`
	} `json:"mismatch"`
}

// stepsReply is the response to the messages "steps", "step", "commit" and "wait".
type stepsReply struct {
	// Finished has outcomes by key: those that the message has asked for, and a page of others. Each is sent once.
	Finished map[string]json.RawMessage `json:"finished"`
	// Run has the idempotency keys of the steps that the app must run, by key.
	Run map[string]string `json:"run,omitempty"`
}

// checkReplay passes on what the app has done without the node since its last message of the attempt.
func (f *stepFields) checkReplay(steps *task.Steps) error {
	var replayed []string
	if err := decodeBounded(f.Replayed, 2*wire.JournalNamesMax, &replayed); err != nil {
		return err
	}
	switch err := steps.Replay(replayed); {
	case err != nil:
		return err
	case f.Overlap != nil:
		return steps.RefuseOverlap(f.Overlap[0], f.Overlap[1])
	case f.Mismatch != nil:
		return steps.Hold(f.Mismatch.Step, f.Mismatch.Message)
	}
	return nil
}

// serveSteps returns the encoded response to a message "steps", "step", "commit" or "wait". After an error the attempt
// is over.
func serveSteps(steps *task.Steps, m *message) ([]byte, error) {
	keys, err := m.stepKeys()
	if err != nil {
		return nil, err
	}
	answers := make([]task.Answer, 1)
	switch m.Type {
	case "steps":
		answers, err = steps.Begin(keys, m.Attempts)
	case "step":
		var failure error
		if m.Error != nil {
			failure = m.Error.asTaskError()
		}
		answers[0].Outcome, err = steps.End(m.Step, m.Reply, failure)
	case "commit":
		answers[0].Outcome, err = steps.Commit(m.Step, m.Name, m.Value)
	case "wait":
		answers[0].Outcome, err = steps.Wait(m.Step, milliseconds(*m.TimeoutMS))
	}
	if err != nil {
		return nil, err
	}
	reply := stepsReply{Finished: steps.TakePage(), Run: map[string]string{}}
	for i, a := range answers {
		if a.Outcome != nil {
			reply.Finished[keys[i]] = a.Outcome
		}
		if a.IdempotencyKey != "" {
			reply.Run[keys[i]] = a.IdempotencyKey
		}
	}
	return encode(struct {
		notice
		Reply stepsReply `json:"reply"`
	}{notice{Type: "reply", ID: m.ID}, reply})
}

// stepKeys returns the keys of a message about steps. It fails with BAD_REQUEST if the message is invalid.
func (m *message) stepKeys() (keys []string, err error) {
	prefix := wire.StepPrefix
	switch m.Type {
	case "steps":
		if _, count := wire.MeasureJSON(m.Steps); count > task.GroupStepsMax {
			return nil, wire.Errorf(wire.Code_STEP_MISUSE, "a group has at most %d steps: use several groups", task.GroupStepsMax)
		}
		err = decodeBounded(m.Steps, task.GroupStepsMax, &keys)
	case "wait":
		prefix = wire.WaitPrefix
		if m.TimeoutMS == nil {
			err = wire.Errorf(wire.Code_BAD_REQUEST, "a wait needs a timeout")
		}
		fallthrough
	default:
		keys = []string{m.Step}
	}
	for _, key := range keys {
		if !strings.HasPrefix(key, prefix) {
			err = cmp.Or(err, error(wire.Errorf(wire.Code_BAD_REQUEST, "the keys of the message %q begin with %q", m.Type, prefix)))
		}
	}
	return keys, err
}
