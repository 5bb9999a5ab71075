package app

import (
	"fmt"
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/worker/handler"
)

// noteAbsence records that apps of the session's type are connected, but that none has the handler of an alarm, a task,
// a task's result or a closed stream. It reports whether the work must fail; see handler.Absences. For any other kind of
// handler, noteAbsence records nothing and returns false: a hook that no app has is simply not called.
func (p *Pool) noteAbsence(session, kind, name string) (isOverdue bool) {
	if kind == kindTaskResult {
		kind = kindTask
	}
	if kind != kindAlarm && kind != kindTask && kind != kindStreamClose {
		return false
	}
	typ, _ := typeOf(session)
	a := handler.Absence{Session: session, Kind: kind, Name: name, Description: fmt.Sprintf("the %s %q of %s", kind, name, typ)}
	return p.absences.NoteWait(a, p.cfg.Clock.Now(), p.cfg.Log)
}

// MissingHandlers returns sorted descriptions, for operators, of the handlers that due alarms and tasks need but that
// no connected app has. It lists a handler only while some app of the session's type is connected.
func (p *Pool) MissingHandlers() (handlers []string) {
	for description, a := range p.absences.Examples(p.cfg.Clock.Now()) {
		if _, err := p.choose(a.Session, a.Kind, a.Name); err == errNoHandler {
			handlers = append(handlers, description)
		}
	}
	slices.Sort(handlers)
	return handlers
}

func errMissingHandler(name string) error {
	return handler.PermanentError{
		Err: wire.Errorf(
			wire.Code_UNKNOWN_METHOD,
			"for %v, no app of the session's type has had the handler %q",
			handler.MissingHandlerWait,
			name,
		),
	}
}
