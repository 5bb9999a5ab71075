package application

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
)

var tell = baton.Method[string, none]("tell")

// registerMail notes messages and their returns. Some texts are instructions.
func registerMail(mux *handlers.Mux) {
	handlers.HandleInternal(mux, tell, func(tx *handlers.Tx, text string) (none, error) {
		err := note(tx, "%s from %s", text, tx.Sender())
		switch text {
		case "fail":
			return none{}, baton.AppError("refused", "")
		case "wait":
			time.Sleep(time.Second)
		case "close":
			return none{}, tx.Destroy()
		case "too many alarms": // refused by the log, not by the handler
			for i := range wire.AlarmsMax + 1 {
				err = errors.Join(err, tx.SetAlarm(fmt.Sprint(i), time.Now().Add(time.Hour), nil))
			}
		}
		return none{}, err
	})
	mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return nil })
	mux.OnUndeliverable(func(tx *handlers.Tx, m handlers.Message, why error) error {
		text, err := tell.DecodeRequest(m.Payload)
		return errors.Join(err, note(tx, "%s to %s: %v", text, m.To, baton.CodeOf(why)))
	})
}

func send(to string, texts ...string) func(*handlers.Tx) error {
	return func(tx *handlers.Tx) (err error) {
		for _, text := range texts {
			err = errors.Join(err, tell.Send(tx, to, text))
		}
		return err
	}
}

func TestMessagesArriveOnceAndInOrder(t *testing.T) {
	run(t, registerMail, func(t *testing.T, a *app) {
		from := a.open("a")
		a.open("b").Leave()
		wantCode(
			t,
			a.try(from, func(tx *handlers.Tx) error { return errors.Join(send("b", "void")(tx), errors.New("no")) }),
			baton.CodeHandlerError,
		)
		a.do(from, send("b", "1", "wait", "2"))
		a.do(from, func(tx *handlers.Tx) error { return errors.Join(send("b", "3")(tx), tx.Destroy()) })
		a.CrashOwner("b") // during the handler that waits
		a.Advance(2 * time.Second)
		a.wantJournal("b", "1 from a", "wait from a", "2 from a", "3 from a")
	})
}

// A message whose writes the log refuses does not return, and holds back the later messages of its batch.
func TestUndeliverableMessagesReturn(t *testing.T) {
	run(t, registerMail, func(t *testing.T, a *app) {
		from := a.open("a")
		a.open("b")
		a.open("c")
		a.do(from, send("nobody", "1"))
		a.do(from, send("b", "2", "fail", "3", "too many alarms", "held back"))
		a.do(from, send("c", "close", "4"))
		a.do(from, send("c", "5"))
		a.wantJournal("b", "2 from a", "3 from a")
		a.wantJournal("a", "1 to nobody: unknown_session", "fail to b: application_error",
			"4 to c: session_closed", "5 to c: session_closed")
	})
}

func TestMessageDoesNotReturnToALaterSession(t *testing.T) {
	run(t, registerMail, func(t *testing.T, a *app) {
		a.open("b")
		a.do(a.open("a"), func(tx *handlers.Tx) error { return errors.Join(send("b", "wait", "fail")(tx), tx.Destroy()) })
		a.open("a")
		a.Advance(2 * time.Second)
		a.wantJournal("a")
	})
}

func TestFullInboxFailsOnlyItsSender(t *testing.T) {
	run(t, registerMail, func(t *testing.T, a *app) {
		from, other := a.open("a"), a.open("other")
		a.open("b")
		a.do(from, send("b", "wait"))
		a.do(from, send("b", strings.Fields(strings.Repeat("x ", wire.SendsMax-1))...))
		wantCode(
			t,
			a.try(from, func(tx *handlers.Tx) error { return errors.Join(note(tx, "sent"), send("b", "y")(tx)) }),
			baton.CodeInboxFull,
		)
		a.do(other, send("b", "z"))
		a.do(from, send("other", "z"))
		a.wantJournal("a")
		a.Advance(time.Second)
		a.do(from, send("b", "y"))
	})
}

// Large messages are split over several proposals, and a handler with too many effects fails alone.
func TestLargeDeliveries(t *testing.T) {
	fill := baton.Method[int, none]("fill")
	run(t, func(mux *handlers.Mux) {
		registerMail(mux)
		handlers.HandleInternal(mux, fill, func(tx *handlers.Tx, times int) (_ none, err error) {
			for range times {
				err = errors.Join(err, tx.SetAlarm("a", time.Now().Add(time.Hour), make([]byte, 900<<10)))
			}
			return none{}, errors.Join(err, note(tx, "%d", times))
		})
	}, func(t *testing.T, a *app) {
		a.open("b")
		a.do(a.open("a"), func(tx *handlers.Tx) error {
			return errors.Join(fill.Send(tx, "b", 3), fill.Send(tx, "b", 2), fill.Send(tx, "b", 5))
		})
		a.wantJournal("b", "3", "2")
	})
}

func TestWaitingMessageReturnsWhenItsReceiverEnds(t *testing.T) {
	run(t, registerMail, func(t *testing.T, a *app) {
		from, to := a.open("a"), a.open("b")
		a.do(from, send("b", "wait"))
		a.do(from, send("b", "late"))
		if err := to.Destroy(t.Context()); err != nil { // takes its turn before the second message
			t.Fatal(err)
		}
		a.wantJournal("a", "late to b: session_closed")
	})
}

func TestMessagesThatFillTheirOwnInboxEnd(t *testing.T) {
	double := baton.Method[none, none]("double")
	run(t, func(mux *handlers.Mux) {
		handlers.HandleInternal(mux, tell, func(*handlers.Tx, string) (none, error) { return none{}, nil })
		handlers.HandleInternal(mux, double, func(tx *handlers.Tx, _ none) (none, error) {
			return none{}, send("s", "1", "2")(tx)
		})
		mux.OnUndeliverable(func(*handlers.Tx, handlers.Message, error) error { return nil })
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, func(tx *handlers.Tx) error {
			return errors.Join(double.Send(tx, "s", none{}), send("s", strings.Fields(strings.Repeat("x ", wire.SendsMax-1))...)(tx))
		})
		a.Advance(time.Minute)
		a.do(s, send("s", "the inbox has room"))
	})
}

func TestHangingMessagesLeaveTimeForCalls(t *testing.T) {
	var runs atomic.Int32
	run(t, func(mux *handlers.Mux) {
		handlers.HandleInternal(mux, tell, func(*handlers.Tx, string) (none, error) {
			runs.Add(1)
			time.Sleep(5 * time.Second)
			return none{}, errors.New("no answer")
		})
	}, func(t *testing.T, a *app) {
		a.open("s")
		for _, sender := range []string{"a", "b", "c"} {
			a.do(a.open(sender), send("s", "hang"))
		}
		a.Advance(time.Minute)
		if n := runs.Load(); n != 4 {
			t.Errorf("there were %d runs, want the first three and one retry", n)
		}
	})
}
