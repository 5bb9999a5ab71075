package application

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

var (
	lines  = handlers.List[string]("lines")
	blobs  = handlers.Map[[]byte]("blobs")
	title  = handlers.Key[string]("title")
	listed = baton.Method[handlers.Span, handlers.ListPage[string]]("lines")
)

func handleLines(mux *handlers.Mux) {
	handlers.HandleRead(mux, listed, func(v *handlers.View, s handlers.Span) (handlers.ListPage[string], error) { return lines.Read(v, s) })
}

func appendLines(values ...string) func(*handlers.Tx) error {
	return func(tx *handlers.Tx) (err error) {
		for _, v := range values {
			if _, err = lines.Append(tx, v); err != nil {
				break
			}
		}
		return err
	}
}

func wantLines(t *testing.T, s baton.Caller, span handlers.Span, want string) {
	t.Helper()
	if page, err := listed.Query(t.Context(), s, span); err != nil || fmt.Sprint(page) != want {
		t.Errorf("%+v selects %v, %v; want %s", span, page, err, want)
	}
}

func TestListSurvivesMovesAndCrashes(t *testing.T) {
	run(t, handleLines, func(t *testing.T, a *app) {
		s := a.open("s")
		wantLines(t, s, handlers.Span{}, "{[] false}")
		a.do(s, appendLines("a", "b", "c"))
		a.Move("s")
		a.do(s, func(tx *handlers.Tx) error {
			_, tooEarly := lines.Trim(tx, -997)
			_, err := lines.Trim(tx, 1)
			return errors.Join(tooEarly, err, lines.Set(tx, 2, "B"), appendLines("d")(tx))
		})
		wantCode(t, a.try(s, func(tx *handlers.Tx) error { return errors.Join(lines.Clear(tx), errors.New("no")) }), baton.CodeHandlerError)
		wantCode(t, a.try(s, func(tx *handlers.Tx) error { return lines.Set(tx, 1, "A") }), baton.CodeBadKey)
		a.CrashOwner("s")
		wantLines(t, s, handlers.Span{}, "{[{2 B} {3 c} {4 d}] false}")
		wantLines(t, s, handlers.Span{Limit: 2, Reverse: true}, "{[{4 d} {3 c}] true}")
		wantLines(t, s, handlers.Span{Before: 3, Reverse: true}, "{[{2 B}] false}")
		wantLines(t, s, handlers.Span{After: 2, Before: 4}, "{[{3 c}] false}")

		a.do(s, func(tx *handlers.Tx) error { _, err := lines.Trim(tx, 100); return err })
		a.do(s, appendLines("e"))
		s.Leave()
		a.Advance(10 * time.Minute)
		backend := a.Backend().Session("s")
		wantLines(t, backend, handlers.Span{}, "{[{5 e}] false}")
		a.do(backend, func(tx *handlers.Tx) error { return errors.Join(lines.Clear(tx), appendLines("f")(tx)) })
		wantLines(t, backend, handlers.Span{}, "{[{1 f}] false}")
	})
}

func TestMapOfBytes(t *testing.T) {
	run(t, func(*handlers.Mux) {}, func(t *testing.T, a *app) {
		s, binary := a.open("s"), []byte{0, 0xff, 0}
		a.do(s, func(tx *handlers.Tx) error {
			return errors.Join(blobs.Set(tx, "a1", binary), blobs.Set(tx, "a2", nil), blobs.Set(tx, "a3", nil), blobs.Set(tx, "b", nil))
		})
		a.do(s, func(tx *handlers.Tx) error {
			value, _, err := blobs.Get(tx, "a1")
			value[0] = 1 // changes only the copy
			had, _ := blobs.Delete(tx, "a3")
			page, _ := blobs.Read(tx, handlers.Range{Prefix: "a"})
			n, _ := blobs.Len(tx)
			return errors.Join(err, note(tx, "%v %v %d", had, page, n))
		})
		a.wantJournal("s", "true {[{a1 [0 255 0]} {a2 []}] false} 3")
		wantCode(
			t,
			a.try(s, func(tx *handlers.Tx) error { _, err := handlers.List[int]("blobs").Len(tx); return err }),
			baton.CodeBadRequest,
		)
	})
}

func TestTaskReadsItsSession(t *testing.T) {
	var c counter
	work := func(t *handlers.TaskCtx, _ int) (string, error) {
		time.Sleep(time.Second) // the session moves meanwhile
		name, err1 := title.Get(t)
		page, err2 := lines.Read(t, handlers.Span{Reverse: true})
		last, err3 := lines.Last(t)
		return fmt.Sprint(name, page.Values(), last), errors.Join(err1, err2, err3)
	}
	run(t, c.register(work), func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, func(tx *handlers.Tx) error {
			return errors.Join(title.Set(tx, "t"), appendLines("a")(tx), c.start(0)(tx))
		})
		a.Move("s")
		a.do(s, appendLines("b"))
		a.AwaitTasks("s")
		a.wantJournal("s", "t[b a] 2 ok")
	})
}

func TestTaskDoesNotReadALaterSession(t *testing.T) {
	var c counter
	var reopened chan chan error
	var seen []string
	work := func(t *handlers.TaskCtx, _ int) (string, error) {
		done := make(chan error)
		reopened <- done
		<-done
		page, err := lines.Read(t, handlers.Span{})
		seen = page.Values()
		done <- err
		return "", nil
	}
	run(t, c.register(work), func(t *testing.T, a *app) {
		reopened = make(chan chan error, 1) // in the bubble
		a.do(a.open("s"), c.start(0))
		done := <-reopened
		if err := a.Backend().CloseSession(t.Context(), "s"); err != nil {
			t.Fatal(err)
		}
		a.do(a.open("s"), appendLines("secret"))
		done <- nil
		wantCode(t, <-done, baton.CodeTaskSuperseded)
		if slices.Contains(seen, "secret") {
			t.Error("the task has read the later session")
		}
	})
}

func TestClientsCannotUseTheReadsOfTasks(t *testing.T) {
	run(t, handleLines, func(t *testing.T, a *app) {
		s := a.open("s")
		batontest.Query(s, listed, handlers.Span{})
		_, err := s.Query(t.Context(), "baton.read", nil)
		wantCode(t, err, baton.CodeUnknownMethod)
	})
}
