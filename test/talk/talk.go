// Package talk is an application that checks streams for the simulation and for jepsen-lite. Both sides number their
// messages. A hook echoes the client's, or a task sends tokens of its own. The hooks keep an account of each stream in
// the session's state, and package checker compares that with what the client has observed.
package talk

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/lab/checker"
)

// script is the argument of a stream, and its data. It says what the session does.
type script struct {
	Name string
	// Tokens is the number of messages that a task sends, each after Gap and with PadBytes. If it is 0, the session
	// echoes.
	Tokens   uint64
	Gap      time.Duration
	PadBytes int
	// FailAt is the number of the message whose hook fails, or of the token before which the first attempt does.
	FailAt uint64
}

// message is a message of either side.
type message struct {
	Number    uint64
	NotBefore time.Time `json:",omitzero"` // until then the hook answers handlers.ErrLater
	Pad       string    `json:",omitempty"`
}

// account is what the hooks know of one stream. They record a fault in it, because a hook may run without being
// committed.
type account struct {
	checker.StreamAccount
	Name  string
	Fault string `json:",omitempty"`
}

// order is the input of the task.
type order struct {
	Stream string
	Script script
}

// page is a part of the accounts of a session's closed streams.
type page struct {
	Closed handlers.ListPage[account]
	Open   []string // the names of all streams whose close hook has not run
}

const accountPrefix = "talk/"

var (
	stream = baton.Stream[script, message, message]("talk")
	audit  = baton.Method[int64, page]("talk.audit")
	// closed has an account for each run of a close hook. Until then the account is a key.
	closed = handlers.List[account]("talks")

	errOnPurpose = errors.New("failed on purpose")
)

type side = *handlers.Stream[message]

// Register adds the application to mux.
func Register(mux *handlers.Mux) {
	h := hooks{handlers.Task(mux, "talk.tokens", sendTokens, endTokens,
		handlers.TaskAttempts(1000), handlers.TaskBackoff(10*time.Millisecond), handlers.TaskTimeout(time.Hour))}
	handlers.HandleStream(mux, stream, handlers.StreamHooks[script, message, message]{
		Open:    h.open,
		Message: h.take,
		End:     h.end,
		Close:   h.close,
	})
	handlers.HandleRead(mux, audit, func(v *handlers.View, after int64) (p page, err error) {
		for key := range v.Scan(accountPrefix, "") {
			p.Open = append(p.Open, strings.TrimPrefix(key, accountPrefix))
		}
		p.Closed, err = closed.Read(v, handlers.Span{After: after})
		return p, err
	})
}

type hooks struct{ tokens handlers.TypedTask[order] }

func accountKey(name string) handlers.TypedKey[account] {
	return handlers.Key[account](accountPrefix + name)
}

// update runs change on the account of a stream.
func update(tx *handlers.Tx, s side, change func(script, *account) error) error {
	var sc script
	if err := s.Data(&sc); err != nil {
		return err
	}
	a, err := accountKey(sc.Name).Get(tx)
	if err != nil {
		return err
	}
	a.Name = sc.Name
	if err := change(sc, &a); err != nil {
		return err
	}
	if a.Closes == 0 {
		return accountKey(sc.Name).Set(tx, a)
	}
	accountKey(sc.Name).Delete(tx)
	_, err = closed.Append(tx, a)
	return err
}

func (h hooks) open(tx *handlers.Tx, s side, sc script) error {
	if err := s.SetData(sc); err != nil {
		return err
	}
	return update(tx, s, func(sc script, a *account) error {
		a.Opens++
		if sc.Tokens == 0 {
			return nil
		}
		a.FromTask, a.Due = true, sc.Tokens
		return h.tokens.WithKey(s.ID()).Start(tx, order{s.ID(), sc})
	})
}

func (h hooks) take(tx *handlers.Tx, s side, m message) error {
	return update(tx, s, func(sc script, a *account) error {
		a.Taken.Add(m.Number)
		if a.FromTask {
			return h.compareCheckpoint(tx, s, a)
		}
		a.Due++
		// The echo comes first, so that it must be rolled back after each of these errors.
		err := s.Send(m)
		switch {
		case m.Number == sc.FailAt:
			return errOnPurpose
		case time.Now().Before(m.NotBefore):
			return handlers.ErrLater
		}
		return err
	})
}

// compareCheckpoint notes a fault unless the task's checkpoint is that of the last token in the stream (B4).
func (h hooks) compareCheckpoint(tx *handlers.Tx, s side, a *account) error {
	var last uint64
	progress, err := h.tokens.WithKey(s.ID()).Progress(tx, &last)
	if err == nil && progress.Running && s.Sent() < a.Due && last != s.Sent() {
		a.Fault = fmt.Sprintf("%d tokens were sent, but the checkpoint is %d", s.Sent(), last)
	}
	return err
}

func (h hooks) end(tx *handlers.Tx, s side) error {
	return update(tx, s, func(_ script, a *account) error {
		a.Ends++
		if a.FromTask {
			return nil
		}
		return s.Close()
	})
}

func (h hooks) close(tx *handlers.Tx, s side, end handlers.StreamEnd) error {
	return update(tx, s, func(sc script, a *account) error {
		a.Closes++
		a.Reason, a.Sent = string(end.Reason), s.Sent()
		mustFail := !a.FromTask && sc.FailAt > 0
		// A message waits only for a while if the cluster has no space.
		mayFail := mustFail && a.Taken.Max() == sc.FailAt-1 || baton.CodeOf(end.Err) == baton.CodeBudgetExceeded
		switch {
		case a.Reason == checker.StreamFailed && !mayFail:
			a.Fault = fmt.Sprintf("it has failed after message %d: %v", a.Taken.Max(), end.Err)
		case a.Reason == checker.StreamDone && !a.FromTask && a.Ends == 0:
			a.Fault = "it has ended cleanly, but no handler has closed it"
		case mustFail && a.Taken.Max() >= sc.FailAt:
			a.Fault = fmt.Sprintf("message %d has taken effect, although message %d has failed", a.Taken.Max(), sc.FailAt)
		}
		return nil
	})
}

// sendTokens sends each token with its number as the checkpoint.
func sendTokens(t *handlers.TaskCtx, o order) (struct{}, error) {
	var last uint64
	_, err := t.Resume(&last)
	pad := strings.Repeat("t", o.Script.PadBytes)
	for n := last + 1; n <= o.Script.Tokens && err == nil; n++ {
		if n == o.Script.FailAt && t.Attempt() == 1 {
			return struct{}{}, errOnPurpose
		}
		if err = sleep(t, o.Script.Gap); err == nil {
			err = handlers.TaskStream(t, stream, o.Stream).Send(message{Number: n, Pad: pad}, n)
		}
	}
	return struct{}{}, err
}

func endTokens(tx *handlers.Tx, _ struct{}, err error) error {
	s, open := handlers.FindStream(tx, stream, tx.TaskKey())
	switch {
	case !open:
		return nil
	case err != nil:
		return s.Fail(err)
	}
	return s.Close()
}
