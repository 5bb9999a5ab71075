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

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/lab/memlog"
	"github.com/baton-cluster/baton/store/state"
	"github.com/baton-cluster/baton/worker"
	"github.com/baton-cluster/baton/worker/handler"
)

// recorder collects the events for the next report. It follows the log, and so has the latest row of each session. It
// is safe for concurrent use.
type recorder struct {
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

func newRecorder() *recorder {
	return &recorder{
		news:       make(chan struct{}, 1),
		workflows:  &workflows{continuing: map[namedTasks]bool{}},
		rows:       map[string]*wire.SessionRow{},
		changed:    map[string]bool{},
		migrations: map[string]error{},
	}
}

// announce wakes the goroutine that lets time pass.
func (rec *recorder) announce() {
	select {
	case rec.news <- struct{}{}:
	default:
	}
}

func (rec *recorder) add(e event) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.events = append(rec.events, e)
	rec.announce()
}

// takeEvents returns the events since its last call.
func (rec *recorder) takeEvents() []event {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(rec.changed)) {
		rec.flushRow(id)
	}
	events := rec.events
	rec.events = nil
	return events
}

// flushRow adds the event that describes a session, if the session has changed. rec.mu is held.
func (rec *recorder) flushRow(id string) {
	if rec.changed[id] {
		delete(rec.changed, id)
		rec.events = append(rec.events, event{Type: "session", Session: id, Stored: rec.describe(rec.rows[id])})
	}
}

// recordCommit records the effects of an entry of the log.
func (rec *recorder) recordCommit(cmds []*wire.Command, results []*wire.Result, st *state.Reader) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	defer rec.announce()
	for i, cmd := range cmds {
		if results[i].GetCode() != wire.Code_OK || results[i].GetDuplicate() {
			continue
		}
		w := cmd.GetWrite()
		rec.recordEffects(w)
		id := cmp.Or(
			w.GetSession(), cmd.GetOpen().GetSession(), cmd.GetAttach().GetSession(), cmd.GetDetach().GetSession(),
			cmd.GetClose().GetSession(), cmd.GetExpire().GetSession(),
		)
		rec.updateRow(id, st)
		for _, m := range w.GetSends() {
			rec.updateRow(m.GetTo(), st) // the message may have opened it
		}
	}
}

// recordEffects records the pushes, messages and expulsions of a Write, which may be nil. rec.mu is held.
func (rec *recorder) recordEffects(w *wire.Write) {
	for i, payload := range w.GetPushes() {
		e := pushEvent(payload)
		e.Session = w.GetSession()
		if recipients := w.GetRecipients(); i < len(recipients) {
			e.To = recipients[i]
		}
		rec.events = append(rec.events, e)
	}
	for _, m := range w.GetSends() {
		rec.events = append(rec.events, messageEvent(w.GetSession(), m))
	}
	for _, user := range w.GetExpel() {
		rec.expulsions = append(rec.expulsions, expulsion{w.GetSession(), user})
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

// updateRow reads the row of a session again, and records its end or its new failed work. rec.mu is held.
func (rec *recorder) updateRow(id string, st *state.Reader) {
	former := rec.rows[id]
	switch {
	case st.HasSession(id):
		rec.rows[id] = st.Row(id)
		rec.changed[id] = true
		rec.recordFailedWork(former, rec.rows[id])
	case former != nil:
		rec.flushRow(id)
		delete(rec.rows, id)
		rec.events = append(rec.events, event{Type: "ended", Session: id})
	}
	rec.workflows.observe(id, former, rec.rows[id])
}

// recordFailedWork records the failures that row keeps, and former did not. rec.mu is held.
func (rec *recorder) recordFailedWork(former, row *wire.SessionRow) {
	known := listFailures(former)
	for _, kept := range listFailures(row) {
		if slices.ContainsFunc(known, func(k worker.Kept) bool { return k.GetCause() == kept.GetCause() }) {
			continue
		}
		if kept.Timer.IsRetry() && kept.GetTo() == "" { // application.Invoke has recorded each failure
			continue
		}
		what := fmt.Sprintf("the alarm %q of %s has failed", kept.Timer.GetName(), row.GetId())
		if kept.IsOfAttempt {
			what = fmt.Sprintf("the task %q of %s has used up its attempts", taskName(kept.Timer), row.GetId())
		} else if kept.Timer.IsTask() {
			what = fmt.Sprintf("the done handler of the task %q of %s has failed", taskName(kept.Timer), row.GetId())
		} else if kept.Timer.IsStream() {
			what = fmt.Sprintf("the close hook of the stream %q of %s has failed", kept.Timer.GetName(), row.GetId())
		} else if kept.GetTo() != "" {
			what = fmt.Sprintf("the message %q of %s to %s has had no effect", kept.GetMethod(), row.GetId(), kept.GetTo())
		}
		rec.events = append(rec.events, failureEvent(what+", and is listed as failed work", handler.ReplyError(kept.GetError())))
	}
}

// taskName returns the name of a task without its session type.
func taskName(id *wire.TimerID) string {
	_, name, _ := strings.Cut(id.GetName(), ":")
	return name
}

// recordFailure records an error that has no caller. what says which work has failed.
func (rec *recorder) recordFailure(what string, err error) { rec.add(failureEvent(what, err)) }

func failureEvent(what string, err error) event {
	body := newErrorBody(err)
	body.Message = what + ": " + body.Message
	return event{Type: "failure", Error: body}
}

// recordDroppedMessages records the messages that could neither be delivered nor return.
func (rec *recorder) recordDroppedMessages(events []state.Event) {
	for _, e := range events {
		if (e.Kind == state.EventDeadLetter || e.Kind == state.EventMessageDropped) && e.Message.GetTaskKey() == "" {
			m := e.Message
			what := fmt.Sprintf("the message %q of %s to %s has had no effect, and cannot return", m.GetMethod(), m.GetFrom(), m.GetTo())
			rec.recordFailure(what, &wire.Error{Code: m.GetFailure(), Message: m.GetFailureText()})
		}
	}
}

func (rec *recorder) recordFailedMigration(session string, err error) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	rec.migrations[session] = err
}

// recordDone records the end of a request, after the sessions that it may have changed. A node tells no client why a
// migration has failed, but a test should learn that.
func (rec *recorder) recordDone(id uint64, session string, reply []byte, err error) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	e := event{Type: "done", ID: id, Error: newErrorBody(err)}
	if json.Valid(reply) {
		e.Value = reply
	}
	if cause := rec.migrations[session]; cause != nil && wire.CodeOf(err) == wire.Code_UPGRADE_FAILED {
		e.Error.Message = "the migrate of the session's type has failed: " + newErrorBody(cause).Message
	}
	if id == 0 {
		e.Type = "failure"
	}
	if id != 0 || err != nil {
		rec.events = append(rec.events, e)
	}
}

// sendsMessages selects the proposals for dropMessages.
func sendsMessages(cmd *wire.Command) bool { return len(cmd.GetWrite().GetSends()) > 0 }

// dropMessages is a memlog.Fault. It commits Writes without their messages, and records these as if they had been sent.
func (rec *recorder) dropMessages(p *memlog.Proposal) {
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
				rec.add(messageEvent(w.GetSession(), m))
			}
		}
	}
	p.Answer()
}

func (rec *recorder) takeExpulsions() []expulsion {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	list := rec.expulsions
	rec.expulsions = nil
	return list
}

// row returns the row of a session, or nil.
func (rec *recorder) row(id string) *wire.SessionRow {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return rec.rows[id]
}

// listRows returns the rows of all sessions, by id.
func (rec *recorder) listRows() []*wire.SessionRow {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	return slices.SortedFunc(maps.Values(rec.rows), func(a, b *wire.SessionRow) int { return cmp.Compare(a.GetId(), b.GetId()) })
}

// hasRow reports whether the row of any session matches.
func (rec *recorder) hasRow(matches func(*wire.SessionRow) bool) bool {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	for _, row := range rec.rows {
		if matches(row) {
			return true
		}
	}
	return false
}

// untilNextTimer returns the time from the log time nowUS until the first later alarm or step of a task, or a very long time.
func (rec *recorder) untilNextTimer(nowUS uint64) time.Duration {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	left := wire.TTLNever
	for _, row := range rec.rows {
		for _, t := range row.GetTimers() {
			if t.GetDueUs() > nowUS {
				left = min(left, time.Duration(t.GetDueUs()-nowUS)*time.Microsecond)
			}
		}
	}
	return left
}

// describe returns what a kit shows of a session.
func (rec *recorder) describe(row *wire.SessionRow) *storedFields {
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
			s.Tasks = append(s.Tasks, rec.describeTask(t))
		case id.BelongsToApp() && !id.IsStream():
			s.Alarms = append(s.Alarms, alarm{
				Name: id.GetName(), Key: id.GetKey(), Input: t.GetPayload(),
				DueUS: int64(t.GetDueUs() - rec.beganUS), EveryUS: state.GetEveryUs(),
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

func (rec *recorder) describeTask(t *wire.Timer) task {
	state := t.GetState()
	described := task{
		Name: taskName(t.GetId()), Key: t.GetId().GetKey(), Input: t.GetPayload(),
		Attempts: state.GetAttempts(), Outputs: state.GetCheckpointOutputs(), Checkpoint: state.GetCheckpoint(),
	}
	if isWaiting(t) {
		described.WaitsFor = wire.StepName(state.GetWaiting())
		described.DueUS = int64(t.GetDueUs() - rec.beganUS)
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
