package testengine

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/lab/memlog"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/internal/worker"
	"github.com/baton-cluster/baton/internal/worker/handler"
	"github.com/baton-cluster/baton/store"
)

// journal collects the events for the next report. It follows the log, and so has the latest row of each session. It
// is safe for concurrent use.
type journal struct {
	beganUS   uint64        // the log time at which the cluster started
	news      chan struct{} // has an element after each commit and each event
	workflows *workflows

	mu         sync.Mutex
	events     []event
	rows       map[string]*wire.SessionRow // immutable, by id
	changed    map[string]bool             // the sessions whose rows the kit has yet to get
	expulsions []expulsion                 // that the tabs have yet to follow
	migrations map[string]error            // the error of each session's last failed migration
}

type expulsion struct{ session, user string }

func newJournal() *journal {
	return &journal{
		news:       make(chan struct{}, 1),
		workflows:  &workflows{continuing: map[namedTasks]bool{}},
		rows:       map[string]*wire.SessionRow{},
		changed:    map[string]bool{},
		migrations: map[string]error{},
	}
}

// announce wakes the goroutine that lets time pass.
func (j *journal) announce() {
	select {
	case j.news <- struct{}{}:
	default:
	}
}

func (j *journal) add(e event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.events = append(j.events, e)
	j.announce()
}

// takeEvents returns the events since its last call.
func (j *journal) takeEvents() []event {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(j.changed)) {
		j.flushRow(id)
	}
	events := j.events
	j.events = nil
	return events
}

// flushRow adds the event that describes a session, if the session has changed. j.mu is held.
func (j *journal) flushRow(id string) {
	if j.changed[id] {
		delete(j.changed, id)
		j.events = append(j.events, event{Type: "session", Session: id, Stored: j.describe(j.rows[id])})
	}
}

// recordCommit records the effects of an entry of the log.
func (j *journal) recordCommit(cmds []*wire.Command, results []*wire.Result, st *store.Reader) {
	j.mu.Lock()
	defer j.mu.Unlock()
	defer j.announce()
	for i, cmd := range cmds {
		if results[i].GetCode() != wire.Code_OK || results[i].GetDuplicate() {
			continue
		}
		w := cmd.GetWrite()
		j.recordEffects(w)
		id := cmp.Or(
			w.GetSession(), cmd.GetOpen().GetSession(), cmd.GetAttach().GetSession(), cmd.GetDetach().GetSession(),
			cmd.GetClose().GetSession(), cmd.GetExpire().GetSession(),
		)
		j.updateRow(id, st)
		for _, m := range w.GetSends() {
			j.updateRow(m.GetTo(), st) // the message may have opened it
		}
	}
}

// recordEffects records the pushes, messages and expulsions of a Write, which may be nil. j.mu is held.
func (j *journal) recordEffects(w *wire.Write) {
	for i, payload := range w.GetPushes() {
		e := pushEvent(payload)
		e.Session = w.GetSession()
		if recipients := w.GetRecipients(); i < len(recipients) {
			e.To = recipients[i]
		}
		j.events = append(j.events, e)
	}
	for _, m := range w.GetSends() {
		j.events = append(j.events, messageEvent(w.GetSession(), m))
	}
	for _, user := range w.GetExpel() {
		j.expulsions = append(j.expulsions, expulsion{w.GetSession(), user})
	}
}

func pushEvent(payload []byte) event {
	name, value, _ := bytes.Cut(payload, []byte("\n"))
	if !json.Valid(value) { // a built-in method has pushed bytes
		name = nil
		value, _ = json.Marshal(string(payload))
	}
	return event{Type: "push", Name: string(name), Value: value}
}

func messageEvent(sender string, m *wire.Message) event {
	return event{Type: "message", Session: sender, To: m.GetTo(), Name: m.GetMethod(), Value: m.GetPayload()}
}

// updateRow reads the row of a session again, and records its end or its new failed work. j.mu is held.
func (j *journal) updateRow(id string, st *store.Reader) {
	former := j.rows[id]
	switch {
	case st.HasSession(id):
		j.rows[id] = st.Row(id)
		j.changed[id] = true
		j.recordFailedWork(former, j.rows[id])
	case former != nil:
		j.flushRow(id)
		delete(j.rows, id)
		j.events = append(j.events, event{Type: "ended", Session: id})
	}
	j.workflows.observe(id, former, j.rows[id])
}

// recordFailedWork records the failures that row keeps, and former did not. j.mu is held.
func (j *journal) recordFailedWork(former, row *wire.SessionRow) {
	known := listFailures(former)
	for _, kept := range listFailures(row) {
		if slices.ContainsFunc(known, func(k worker.Kept) bool { return proto.Equal(k.FailedWork, kept.FailedWork) }) {
			continue
		}
		what := fmt.Sprintf("the alarm %q of %s has failed", kept.Timer.GetName(), row.GetId())
		if kept.Timer.IsTask() {
			what = fmt.Sprintf("the done handler of the task %q of %s has failed", taskName(kept.Timer), row.GetId())
		} else if kept.Timer.IsStream() {
			what = fmt.Sprintf("the close hook of the stream %q of %s has failed", kept.Timer.GetName(), row.GetId())
		} else if kept.GetTo() != "" {
			what = fmt.Sprintf("the message %q of %s to %s has had no effect", kept.GetMethod(), row.GetId(), kept.GetTo())
		}
		j.events = append(j.events, failureEvent(what+", and no failure hook took it", handler.ReplyError(kept.GetError())))
	}
}

// taskName returns the name of a task without its session type.
func taskName(id *wire.TimerID) string {
	_, name, _ := strings.Cut(id.GetName(), ":")
	return name
}

// recordFailure records an error that has no caller. what says which work has failed.
func (j *journal) recordFailure(what string, err error) { j.add(failureEvent(what, err)) }

func failureEvent(what string, err error) event {
	body := newErrorBody(err)
	body.Message = what + ": " + body.Message
	return event{Type: "failure", Error: body}
}

// recordDroppedMessages records the messages that could neither be delivered nor return.
func (j *journal) recordDroppedMessages(events []store.Event) {
	for _, e := range events {
		if e.Kind == store.EventMessageDropped {
			m := e.Message
			what := fmt.Sprintf("the message %q of %s to %s has had no effect, and cannot return", m.GetMethod(), m.GetFrom(), m.GetTo())
			j.recordFailure(what, &wire.Error{Code: m.GetFailure(), Message: m.GetFailureText()})
		}
	}
}

func (j *journal) recordFailedMigration(session string, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.migrations[session] = err
}

// recordDone records the end of a request, after the sessions that it may have changed. A node tells no client why a
// migration has failed, but a test should learn that.
func (j *journal) recordDone(id uint64, session string, reply []byte, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	e := event{Type: "done", ID: id, Error: newErrorBody(err)}
	if json.Valid(reply) {
		e.Value = reply
	}
	if cause := j.migrations[session]; cause != nil && wire.CodeOf(err) == wire.Code_UPGRADE_FAILED {
		e.Error.Message = "the migrate of the session's type has failed: " + newErrorBody(cause).Message
	}
	if id == 0 {
		e.Type = "failure"
	}
	if id != 0 || err != nil {
		j.events = append(j.events, e)
	}
}

// sendsMessages selects the proposals for dropMessages.
func sendsMessages(cmd *wire.Command) bool { return len(cmd.GetWrite().GetSends()) > 0 }

// dropMessages is a memlog.Fault. It commits Writes without their messages, and records these as if they had been sent.
func (j *journal) dropMessages(p *memlog.Proposal) {
	proposed := p.Commands
	p.Commands = nil
	for _, cmd := range proposed {
		if sendsMessages(cmd) {
			cmd = proto.CloneOf(cmd)
			cmd.GetWrite().Sends = nil
		}
		p.Commands = append(p.Commands, cmd)
	}
	for i, result := range p.Apply().Results {
		if result.GetCode() == wire.Code_OK && !result.GetDuplicate() {
			w := proposed[i].GetWrite()
			for _, m := range w.GetSends() {
				j.add(messageEvent(w.GetSession(), m))
			}
		}
	}
	p.Answer()
}

func (j *journal) takeExpulsions() []expulsion {
	j.mu.Lock()
	defer j.mu.Unlock()
	list := j.expulsions
	j.expulsions = nil
	return list
}

// row returns the row of a session, or nil.
func (j *journal) row(id string) *wire.SessionRow {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.rows[id]
}

// listRows returns the rows of all sessions, by id.
func (j *journal) listRows() []*wire.SessionRow {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.SortedFunc(maps.Values(j.rows), func(a, b *wire.SessionRow) int { return cmp.Compare(a.GetId(), b.GetId()) })
}

// hasRow reports whether the row of any session matches.
func (j *journal) hasRow(matches func(*wire.SessionRow) bool) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, row := range j.rows {
		if matches(row) {
			return true
		}
	}
	return false
}

// untilNextTimer returns the time from the log time nowUS until the first later alarm or step of a task, or a very long time.
func (j *journal) untilNextTimer(nowUS uint64) time.Duration {
	j.mu.Lock()
	defer j.mu.Unlock()
	left := wire.TTLNever
	for _, row := range j.rows {
		for _, t := range row.GetTimers() {
			if t.GetDueUs() > nowUS {
				left = min(left, time.Duration(t.GetDueUs()-nowUS)*time.Microsecond)
			}
		}
	}
	return left
}

// describe returns what a kit shows of a session.
func (j *journal) describe(row *wire.SessionRow) *storedFields {
	s := &storedFields{
		State:      map[string]json.RawMessage{},
		Alarms:     []alarm{},
		Tasks:      []task{},
		Members:    []string{},
		FailedWork: len(listFailures(row)),
	}
	for _, c := range row.GetState() {
		if key, ok := strings.CutPrefix(c.GetKey(), wire.AppPrefix); ok {
			s.State[key] = c.GetValue()
		}
	}
	for _, t := range row.GetTimers() {
		switch id, state := t.GetId(), t.GetState(); {
		case id.IsTask():
			s.Tasks = append(s.Tasks, j.describeTask(t))
		case id.BelongsToApp() && !id.IsStream():
			s.Alarms = append(s.Alarms, alarm{
				Name: id.GetName(), Key: id.GetKey(), Input: t.GetPayload(),
				DueUS: int64(t.GetDueUs() - j.beganUS), EveryUS: state.GetEveryUs(),
			})
		}
	}
	slices.SortStableFunc(s.Alarms, func(a, b alarm) int { return cmp.Compare(a.DueUS, b.DueUS) })
	for _, id := range attachedMembers(row) {
		hasFailedToJoin := func(m *wire.Member) bool { return m.GetId() == id && m.GetJoining() }
		if !slices.ContainsFunc(row.GetMembers(), hasFailedToJoin) {
			s.Members = append(s.Members, id)
		}
	}
	return s
}

func (j *journal) describeTask(t *wire.Timer) task {
	state := t.GetState()
	described := task{
		Name: taskName(t.GetId()), Key: t.GetId().GetKey(), Input: t.GetPayload(),
		Attempts: state.GetAttempts(), Outputs: state.GetCheckpointOutputs(), Checkpoint: state.GetCheckpoint(),
	}
	if isWaiting(t) {
		described.WaitsFor = wire.StepName(state.GetWaiting())
		described.DueUS = int64(t.GetDueUs() - j.beganUS)
	}
	if t.IsHeld() {
		described.Held = state.GetKept().GetError().GetMessage()
	}
	return described
}

// attachedMembers returns the ids of the members that have an attached tab, sorted.
func attachedMembers(row *wire.SessionRow) (ids []string) {
	for _, w := range row.GetClients() {
		if slices.ContainsFunc(row.GetAttachments(), func(a *wire.Attachment) bool { return bytes.Equal(a.GetClient(), w.GetClient()) }) {
			ids = append(ids, wire.Tab{ID: w.GetTab(), Identity: w.GetIdentity()}.MemberID())
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
