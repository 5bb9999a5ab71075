package application

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/batontest"
	"github.com/baton-cluster/baton/handlers"
)

type (
	talkHooks  = handlers.StreamHooks[int, string, string]
	talkServer = handlers.Stream[string]
	talkClient = baton.ClientStream[string, string]
)

var (
	talk  = baton.Stream[int, string, string]("talk")
	heard = handlers.Key[int]("heard")
)

// serveTalk registers the stream talk. By default it counts and echoes each message, and notes its end in the journal.
// Unless it has an open hook, which may start a task, it closes after the client's last message.
func serveTalk(hooks talkHooks) func(*handlers.Mux) {
	if hooks.Message == nil {
		hooks.Message = countAndEcho
	}
	if hooks.Open == nil && hooks.End == nil {
		hooks.End = closeStream
	}
	if hooks.Close == nil {
		hooks.Close = noteEnd
	}
	return func(mux *handlers.Mux) { handlers.HandleStream(mux, talk, hooks) }
}

func closeStream(_ *handlers.Tx, s *talkServer) error { return s.Close() }

func countAndEcho(tx *handlers.Tx, s *talkServer, m string) error {
	if _, err := heard.Update(tx, func(n int) int { return n + 1 }); err != nil {
		return err
	}
	return s.Send(m)
}

func noteEnd(tx *handlers.Tx, s *talkServer, end handlers.StreamEnd) error {
	n, err := heard.Get(tx)
	return errors.Join(err, note(tx, "%s: heard %d, sent %d", end.Reason, n, s.Sent()))
}

// speaker is an application whose stream starts a task that sends the numbers below the stream's argument.
type speaker struct {
	pause    time.Duration // before each number
	padding  int           // bytes after each number
	stallsAt int           // if not 0, the number that never comes
	options  []handlers.TaskOption
	attempts atomic.Int32
	queued   atomic.Int32 // calls of Send that have returned nil
}

type speech struct {
	Stream string
	Count  int
}

func (sp *speaker) register(mux *handlers.Mux) {
	speak := handlers.Task(mux, "speak", sp.speak, func(tx *handlers.Tx, _ none, err error) error {
		if s, isOpen := handlers.FindStream(tx, talk, tx.TaskKey()); isOpen {
			return s.Fail(err)
		}
		return note(tx, "task: %v", baton.CodeOf(err))
	}, sp.options...)
	serveTalk(talkHooks{
		Open: func(tx *handlers.Tx, s *talkServer, count int) error {
			return speak.WithKey(s.ID()).Start(tx, speech{s.ID(), count})
		},
	})(mux)
}

func (sp *speaker) speak(t *handlers.TaskCtx, in speech) (none, error) {
	sp.attempts.Add(1)
	next := 0
	_, err := t.Resume(&next)
	for ; next < in.Count && err == nil; next++ {
		if next > 0 && next == sp.stallsAt {
			<-t.Done()
		}
		select {
		case <-time.After(sp.pause):
		case <-t.Done():
			return none{}, nil // as much code does
		}
		if err = handlers.TaskStream(t, talk, in.Stream).Send(numbered(next, sp.padding), next+1); err == nil {
			sp.queued.Add(1)
		}
	}
	return none{}, err
}

func numbered(n, padding int) string { return fmt.Sprint(n, strings.Repeat(" ", padding)) }

func openTalk(t *testing.T, s *batontest.Session, argument int) *talkClient {
	t.Helper()
	st, err := talk.Open(t.Context(), s.Session, argument)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

func sendNumbers(t *testing.T, st *talkClient, from, to, padding int) {
	t.Helper()
	for n := from; n < to; n++ {
		if err := st.Send(t.Context(), numbered(n, padding)); err != nil {
			t.Errorf("message %d: %v", n, err)
			return
		}
	}
}

func recvNumbers(t *testing.T, st *talkClient, from, to int) {
	t.Helper()
	for n := from; n < to; n++ {
		if m, err := st.Recv(t.Context()); err != nil || strings.TrimSpace(m) != fmt.Sprint(n) {
			t.Fatalf("got %.20q, %v; want message %d", m, err, n)
		}
	}
}

// recvEnd reads numbers in order, from the given one, until the stream ends. It returns the next number and the error.
func recvEnd(t *testing.T, st *talkClient, next int) (int, error) {
	t.Helper()
	for ; ; next++ {
		m, err := st.Recv(t.Context())
		if err != nil {
			return next, err
		}
		if strings.TrimSpace(m) != fmt.Sprint(next) {
			t.Fatalf("got %.20q, want message %d", m, next)
		}
	}
}

func wantEOF(t *testing.T, st *talkClient) {
	t.Helper()
	if m, err := st.Recv(t.Context()); err != io.EOF {
		t.Fatalf("got %.20q, %v; want the end of the stream", m, err)
	}
}

func (a *app) wantNoStream(s *batontest.Session) {
	a.t.Helper()
	a.do(s, func(tx *handlers.Tx) error {
		if open := handlers.OpenStreams(tx, talk); len(open) > 0 {
			return fmt.Errorf("%d streams are open", len(open))
		}
		return nil
	})
}

func TestStreamCountsEachMessageOnceThroughMovesAndCrashes(t *testing.T) {
	run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 0)
		var sender sync.WaitGroup
		sender.Go(func() {
			for n := range 600 {
				sendNumbers(t, st, n, n+1, 0)
				time.Sleep(10 * time.Millisecond)
			}
			st.CloseSend()
		})
		for range 3 {
			time.Sleep(500 * time.Millisecond)
			a.Move("s")
			time.Sleep(500 * time.Millisecond)
			a.CrashOwner("s")
		}
		recvNumbers(t, st, 0, 600)
		wantEOF(t, st)
		sender.Wait()
		a.wantJournal("s", "done: heard 600, sent 600")
	})
}

func TestStreamOfATaskGoesOnAtItsCheckpoint(t *testing.T) {
	sp := &speaker{pause: 20 * time.Millisecond}
	run(t, sp.register, func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 150)
		recvNumbers(t, st, 0, 20)
		a.CrashOwner("s")
		recvNumbers(t, st, 20, 60)
		a.Move("s")
		recvNumbers(t, st, 60, 150)
		wantEOF(t, st)
		a.wantJournal("s", "done: heard 0, sent 150")
		if n := sp.attempts.Load(); n != 2 {
			t.Errorf("%d attempts", n)
		}
	})
}

func TestStreamOfAHealthyTaskOutlastsItsTimeoutAndItsAttempts(t *testing.T) {
	sp := &speaker{pause: time.Second, options: []handlers.TaskOption{handlers.TaskTimeout(3 * time.Second), handlers.TaskAttempts(2)}}
	run(t, sp.register, func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 100)
		for i := range 4 {
			recvNumbers(t, st, 20*i, 20*(i+1))
			a.CrashOwner("s")
		}
		recvNumbers(t, st, 80, 100)
		wantEOF(t, st)
		if n := sp.attempts.Load(); n != 5 {
			t.Errorf("%d attempts", n)
		}
	})
}

func TestEndOfTheClientsMessagesDoesNotCutATasksAnswer(t *testing.T) {
	sp := &speaker{pause: 20 * time.Millisecond}
	run(t, sp.register, func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 50)
		st.CloseSend()
		recvNumbers(t, st, 0, 50)
		wantEOF(t, st)
		if err := st.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestOnlyAHandlerEndsAStreamCleanly(t *testing.T) {
	register := func(mux *handlers.Mux) {
		speak := handlers.Task(mux, "speak", func(t *handlers.TaskCtx, id string) (none, error) {
			return none{}, handlers.Permanent(errors.Join(handlers.TaskStream(t, talk, id).Send("0", nil), errors.New("cut off")))
		}, func(*handlers.Tx, none, error) error { return nil })
		serveTalk(talkHooks{Open: func(tx *handlers.Tx, s *talkServer, _ int) error { return speak.Start(tx, s.ID()) }})(mux)
	}
	run(t, register, func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 0)
		st.CloseSend()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		var err error
		for err == nil {
			_, err = st.Recv(ctx)
		}
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("an answer that was cut off ends with %v", err)
		}
	})
}

func TestCloseAfterTheEndOfTheMessagesCancelsTheAnswer(t *testing.T) {
	sp := &speaker{pause: time.Second}
	run(t, sp.register, func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 50)
		st.CloseSend()
		recvNumbers(t, st, 0, 1)
		if err := st.Close(t.Context()); err != nil {
			t.Error(err)
		}
		a.wantJournal("s", "cancelled: heard 0, sent 1")
	})
}

func TestStreamFailsWithTheResultHandlerOfItsTask(t *testing.T) {
	register := func(mux *handlers.Mux) {
		speak := handlers.Task(mux, "speak", func(t *handlers.TaskCtx, id string) (none, error) {
			return none{}, handlers.TaskStream(t, talk, id).Send("0", nil)
		}, func(*handlers.Tx, none, error) error { return errors.New("the handler has a bug") })
		serveTalk(talkHooks{Open: func(tx *handlers.Tx, s *talkServer, _ int) error { return speak.Start(tx, s.ID()) }})(mux)
	}
	run(t, register, func(t *testing.T, a *app) {
		if got, err := recvEnd(t, openTalk(t, a.open("s"), 0), 0); got != 1 || baton.CodeOf(err) != baton.CodeHandlerError {
			t.Errorf("the stream has ended after %d messages with %v", got, err)
		}
	})
}

func TestExpulsionClosesTheUsersStreams(t *testing.T) {
	run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
		s := a.open("s")
		own, expelled := openTalk(t, s, 0), openTalk(t, a.Join("eve", s), 0)
		a.do(s, func(tx *handlers.Tx) error { return errors.Join(tx.Expel("eve"), broadcast("0")(tx)) })
		if got, err := recvEnd(t, expelled, 0); got != 0 || baton.CodeOf(err) != baton.CodeStreamLost {
			t.Errorf("the stream has ended after %d messages with %v", got, err)
		}
		recvNumbers(t, own, 0, 1)
		a.wantJournal("s", "lost: heard 0, sent 1")
	})
}

func TestStreamsThatComeAndGoQuicklyAreNotRefused(t *testing.T) {
	run(t, serveTalk(talkHooks{Close: func(*handlers.Tx, *talkServer, handlers.StreamEnd) error {
		time.Sleep(10 * time.Millisecond)
		return nil
	}}), func(t *testing.T, a *app) {
		s := a.open("s")
		var clients sync.WaitGroup
		for range 8 {
			clients.Go(func() {
				for range 30 {
					st, err := talk.Open(t.Context(), s.Session, 0)
					if err == nil {
						err = st.Close(t.Context())
					}
					if err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		clients.Wait()
	})
}

// TestStreamWhoseOpeningWasGivenUpIsClosed: the context ends while the Write of the open hook is being committed.
func TestStreamWhoseOpeningWasGivenUpIsClosed(t *testing.T) {
	var giveUp context.CancelFunc
	register := func(mux *handlers.Mux) {
		serveTalk(talkHooks{})(mux)
		mux.Handle("give up", func(*handlers.Tx, []byte) ([]byte, error) { // it runs behind the hook, in the same batch
			giveUp()
			time.Sleep(time.Millisecond)
			return nil, nil
		})
	}
	run(t, register, func(t *testing.T, a *app) {
		s := a.open("s")
		var ctx context.Context
		ctx, giveUp = context.WithCancel(t.Context())
		block := a.action(func(*handlers.Tx) error { time.Sleep(10 * time.Millisecond); return nil })
		var calls sync.WaitGroup
		for _, call := range []func(){
			func() { _, _ = runAction.Call(t.Context(), s, block) },
			func() {
				if _, err := talk.Open(ctx, s.Session, 0); !errors.Is(err, context.Canceled) {
					t.Errorf("Open returns %v", err)
				}
			},
			func() { _, _ = s.Call(t.Context(), "give up", nil) },
		} {
			calls.Go(call)
			a.Settle()
		}
		calls.Wait()
		a.wantJournal("s", "cancelled: heard 0, sent 0")
	})
}

// TestCutStreamDoesNotEndCleanly: the task returns nil when its time is up.
func TestCutStreamDoesNotEndCleanly(t *testing.T) {
	sp := &speaker{
		pause:    20 * time.Millisecond,
		stallsAt: 100,
		options:  []handlers.TaskOption{handlers.TaskTimeout(time.Second), handlers.TaskAttempts(2)},
	}
	run(t, sp.register, func(t *testing.T, a *app) {
		got, err := recvEnd(t, openTalk(t, a.open("s"), 150), 0)
		wantCode(t, err, baton.CodeTaskLost)
		a.wantJournal("s", fmt.Sprint("failed: heard 0, sent ", got))
	})
}

// TestTaskAndHookSendAtOnce: neither blocks the other, or a move.
func TestTaskAndHookSendAtOnce(t *testing.T) {
	sp := &speaker{pause: 10 * time.Millisecond}
	run(t, sp.register, func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 200)
		for range 10 {
			if err := st.Send(t.Context(), "echo"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(55 * time.Millisecond)
			a.Move("s")
		}
		var numbers, want []string
		for m, err := range st.All(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			if m != "echo" {
				numbers, want = append(numbers, m), append(want, fmt.Sprint(len(want)))
			}
		}
		if len(numbers) != 200 || !slices.Equal(numbers, want) {
			t.Errorf("the client got %v", numbers)
		}
		a.wantJournal("s", "done: heard 10, sent 210")
	})
}

func TestStreamClosesOnceWhenItsClientLeaves(t *testing.T) {
	type leave func(*testing.T, *app, *baton.Client, *baton.Session, *talkClient) error
	for name, c := range map[string]struct {
		leave  leave
		reason string
	}{
		"closes the stream": {func(t *testing.T, _ *app, _ *baton.Client, _ *baton.Session, st *talkClient) error {
			return st.Close(t.Context())
		}, "cancelled"},
		"detaches": {func(t *testing.T, _ *app, _ *baton.Client, s *baton.Session, _ *talkClient) error {
			return s.Detach(t.Context())
		}, "cancelled"},
		"closes its client": {func(_ *testing.T, _ *app, client *baton.Client, _ *baton.Session, _ *talkClient) error {
			return client.Close()
		}, "cancelled"},
		"vanishes": {func(t *testing.T, a *app, _ *baton.Client, s *baton.Session, st *talkClient) error {
			a.Resume("ada", s.ID(), s.Secret()) // this displaces the stream's client, which can say nothing more
			_, err := st.Recv(t.Context())
			wantCode(t, err, baton.CodeDisplaced)
			a.Advance(59 * time.Second)
			a.wantJournal("s")
			a.Advance(2 * time.Second)
			return nil
		}, "lost"},
		"vanishes with the owner": {func(_ *testing.T, a *app, _ *baton.Client, s *baton.Session, _ *talkClient) error {
			a.Resume("ada", s.ID(), s.Secret()).Leave()
			a.CrashOwner("s")
			a.Advance(2 * time.Minute)
			return nil
		}, "lost"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
				client := a.Client("ada")
				s, err := client.Open(t.Context(), baton.OpenOptions{ID: "s"})
				if err != nil {
					t.Fatal(err)
				}
				st, err := talk.Open(t.Context(), s, 0)
				if err != nil {
					t.Fatal(err)
				}
				sendNumbers(t, st, 0, 20, 0)
				recvNumbers(t, st, 0, 20)
				if err := c.leave(t, a, client, s, st); err != nil {
					t.Fatal(err)
				}
				a.wantJournal("s", c.reason+": heard 20, sent 20")
				a.Advance(10 * time.Minute)
				a.wantJournal("s", c.reason+": heard 20, sent 20")
			})
		})
	}
}

func TestStreamEndsWithItsContext(t *testing.T) {
	sp := &speaker{pause: time.Second}
	run(t, sp.register, func(t *testing.T, a *app) {
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		st, err := talk.Open(ctx, a.open("s").Session, 50)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := recvEnd(t, st, 0); got != 2 || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the stream has ended after %d messages with %v", got, err)
		}
		a.wantJournal("s", "cancelled: heard 0, sent 2")
	})
}

func TestLeavingTheLoopClosesTheStreamAfterItsMessages(t *testing.T) {
	run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 0)
		sendNumbers(t, st, 0, 1000, 0)
		for range st.All(t.Context()) {
			break
		}
		a.wantJournal("s", "cancelled: heard 1000, sent 1000")
	})
}

func TestClosedStreamEndsItsTask(t *testing.T) {
	sp := &speaker{pause: 20 * time.Millisecond}
	run(t, sp.register, func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 1000)
		recvNumbers(t, st, 0, 1)
		a.Settle()
		if err := st.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		a.AwaitTasks("s")
		a.wantJournal("s", "cancelled: heard 0, sent 1", "task: stream_ended")
		if attempts, queued := sp.attempts.Load(), sp.queued.Load(); attempts != 1 || queued > 5 {
			t.Errorf("%d attempts have sent %d messages", attempts, queued)
		}
	})
}

func TestCloseComesAfterTheClientsMessages(t *testing.T) {
	run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 0)
		sendNumbers(t, st, 0, 20, 100<<10) // the client reads no answer, so the last messages wait
		if err := st.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		a.wantJournal("s", "cancelled: heard 20, sent 20")
		wantCode(t, st.Send(t.Context(), "late"), baton.CodeStreamEnded)
	})
}

func TestFailedHookClosesItsStream(t *testing.T) {
	for name, c := range map[string]struct {
		fail func(*handlers.Tx) error
		code baton.Code
	}{
		"error":   {func(*handlers.Tx) error { return baton.AppError("rude", "") }, baton.CodeApplicationError},
		"panic":   {func(*handlers.Tx) error { panic("rude") }, baton.CodeHandlerPanic},
		"timeout": {func(tx *handlers.Tx) error { <-tx.Context().Done(); return nil }, baton.CodeHandlerTimeout},
		"refused by the log": {func(tx *handlers.Tx) error {
			for i := range 256 { // the stream has one of the session's timers
				if err := tx.SetAlarm(fmt.Sprint(i), time.Now().Add(time.Hour), nil); err != nil {
					return err
				}
			}
			return nil
		}, baton.CodeTooMany},
	} {
		t.Run(name, func(t *testing.T) {
			register := func(mux *handlers.Mux) {
				mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return nil })
				serveTalk(talkHooks{Message: func(tx *handlers.Tx, s *talkServer, m string) error {
					if err := countAndEcho(tx, s, m); err != nil || m != "5" {
						return err
					}
					return c.fail(tx)
				}})(mux)
			}
			run(t, register, func(t *testing.T, a *app) {
				st := openTalk(t, a.open("s"), 0)
				for n := range 10 {
					_ = st.Send(t.Context(), fmt.Sprint(n)) // the stream may have closed
				}
				got, err := recvEnd(t, st, 0)
				if got != 5 || baton.CodeOf(err) != c.code {
					t.Errorf("the stream has ended after %d messages with %v", got, err)
				}
				wantCode(t, st.Send(t.Context(), "late"), c.code)
				a.wantJournal("s", "failed: heard 5, sent 5")
			})
		})
	}
}

func TestRefusedStreamHasNoClose(t *testing.T) {
	refuse := func(tx *handlers.Tx, s *talkServer, _ int) error {
		return errors.Join(baton.AppError("full", ""), s.Send("hello"), note(tx, "opened"))
	}
	run(t, serveTalk(talkHooks{Open: refuse}), func(t *testing.T, a *app) {
		s := a.open("s")
		_, err := talk.Open(t.Context(), s.Session, 0)
		wantCode(t, err, baton.CodeApplicationError)
		_, err = baton.Stream[none, none, none]("other").Open(t.Context(), s.Session, none{})
		wantCode(t, err, baton.CodeUnknownMethod)
		_, err = s.Call(t.Context(), "talk", nil)
		wantCode(t, err, baton.CodeUnknownMethod)
		a.Advance(2 * time.Minute)
		a.wantJournal("s")
		a.wantNoStream(s)
	})
}

func TestMessageThatIsTakenLaterHoldsOnlyItsStream(t *testing.T) {
	isReady := handlers.Key[bool]("ready")
	wait := func(tx *handlers.Tx, s *talkServer, m string) error {
		if err := countAndEcho(tx, s, m); err != nil {
			return err
		}
		var waits bool
		if ready, _ := isReady.Get(tx); s.Data(&waits) == nil && waits && !ready && m == "3" {
			return fmt.Errorf("not ready: %w", handlers.ErrLater)
		}
		return nil
	}
	open := func(_ *handlers.Tx, s *talkServer, n int) error { return s.SetData(n == 1) }
	run(t, serveTalk(talkHooks{End: closeStream, Open: open, Message: wait}), func(t *testing.T, a *app) {
		s := a.open("s")
		waiting, other := openTalk(t, s, 1), openTalk(t, s, 0)
		sendNumbers(t, waiting, 0, 10, 0)
		sendNumbers(t, other, 0, 10, 0)
		recvNumbers(t, waiting, 0, 3)
		recvNumbers(t, other, 0, 10)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		if m, err := waiting.Recv(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %q, %v", m, err)
		}
		a.Move("s")
		a.do(s, func(tx *handlers.Tx) error { return isReady.Set(tx, true) })
		recvNumbers(t, waiting, 3, 10)
		waiting.CloseSend()
		wantEOF(t, waiting)
		a.wantJournal("s", "done: heard 20, sent 10")
	})
}

func TestPausedReaderBoundsItsTaskAndHarmsNobody(t *testing.T) {
	sp := &speaker{padding: 10 << 10}
	run(t, sp.register, func(t *testing.T, a *app) {
		s := a.open("s")
		paused := openTalk(t, s, 1000)
		a.Advance(5 * time.Minute)
		if n := sp.queued.Load(); n > 400 { // 4 MiB: the client's buffer, the window, the backlog and the queue
			t.Errorf("the task has sent %d messages to a client that reads none", n)
		}
		for _, reader := range []*batontest.Session{s, a.Join("bob", s)} {
			st := openTalk(t, reader, 300)
			recvNumbers(t, st, 0, 300)
			wantEOF(t, st)
		}
		a.do(s, func(tx *handlers.Tx) error { return tx.Push([]byte("news")) })
		if n := len(s.Pushes()); n != 1 {
			t.Errorf("%d pushes", n)
		}
		a.Move("s")
		recvNumbers(t, paused, 0, 1000)
		wantEOF(t, paused)
	})
}

func TestAbsenceEndsATaskThatWaitsForItsReader(t *testing.T) {
	sp := &speaker{padding: 10 << 10}
	run(t, sp.register, func(t *testing.T, a *app) {
		s := a.open("s")
		openTalk(t, s, 1000)
		s.Drop()
		a.Advance(65 * time.Second)
		a.do(a.Join("bob", s), func(tx *handlers.Tx) error {
			if lines, err := journal.Get(tx); !slices.Contains(lines, "task: stream_ended") {
				return fmt.Errorf("the journal is %q, %v", lines, err)
			}
			return nil
		})
	})
}

func TestBothSidesSendFlatOut(t *testing.T) {
	thrice := func(_ *handlers.Tx, s *talkServer, m string) error { return s.Send(m + strings.Repeat(" ", 2*len(m))) }
	run(t, serveTalk(talkHooks{Message: thrice}), func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 0)
		var sender sync.WaitGroup
		sender.Go(func() {
			sendNumbers(t, st, 0, 3000, 0)
			sendNumbers(t, st, 3000, 3200, 10<<10)
			sendNumbers(t, st, 3200, 3204, 990<<10)
			st.CloseSend()
		})
		a.Advance(time.Second) // the reader begins late
		recvNumbers(t, st, 0, 3204)
		wantEOF(t, st)
		sender.Wait()
	})
}

func broadcast(m string) func(*handlers.Tx) error {
	return func(tx *handlers.Tx) (err error) {
		for _, s := range handlers.OpenStreams(tx, talk) {
			err = errors.Join(err, s.Send(m))
		}
		return err
	}
}

func TestBroadcastCountsOnceAgainstTheLimitOfEffects(t *testing.T) {
	run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
		s := a.open("s")
		var all []*talkClient
		for i := range 20 {
			all = append(all, openTalk(t, a.Join(fmt.Sprint("user", i), s), 0))
		}
		a.do(s, broadcast(numbered(0, 300<<10)))
		a.CrashOwner("s")
		wantCode(t, a.try(s, broadcast(numbered(1, 1<<20))), baton.CodeValueTooLarge)
		a.do(s, broadcast(numbered(1, 100)))
		for _, st := range all {
			recvNumbers(t, st, 0, 2)
		}
	})
}

func TestReaderThatFallsFarBehindIsClosed(t *testing.T) {
	run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
		s := a.open("s")
		slow, quick := openTalk(t, s, 0), openTalk(t, a.Join("bob", s), 0)
		for n := range 12 {
			a.do(s, broadcast(numbered(n, 1<<20)))
			recvNumbers(t, quick, n, n+1)
		}
		_, err := recvEnd(t, slow, 0)
		wantCode(t, err, baton.CodeStreamTooSlow)
		a.do(s, func(tx *handlers.Tx) error {
			if lines, err := journal.Get(tx); len(lines) != 1 || !strings.HasPrefix(lines[0], "too_slow") {
				return fmt.Errorf("the journal is %q, %v", lines, err)
			}
			return nil
		})
	})
}

func TestAbsentStreamsGiveWayAtTheLimit(t *testing.T) {
	run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
		first := a.Open("ada", baton.OpenOptions{ID: "s"})
		for range 16 {
			openTalk(t, first, 0)
		}
		_, err := talk.Open(t.Context(), first.Session, 0)
		wantCode(t, err, baton.CodeTooMany)
		st := openTalk(t, a.Join("ada", first), 0) // this displaces the first client
		a.wantJournal("s", "lost: heard 0, sent 0")
		sendNumbers(t, st, 0, 1, 0)
		recvNumbers(t, st, 0, 1)
	})
}

func TestCloseHookIsRetriedAndKept(t *testing.T) {
	var isFixed atomic.Bool
	keys := map[string]bool{}
	bill := func(tx *handlers.Tx, s *talkServer, end handlers.StreamEnd) error {
		keys[tx.Fence().IdempotencyKey()] = true
		if !isFixed.Load() {
			return errors.New("the hook has a bug")
		}
		return noteEnd(tx, s, end)
	}
	run(t, serveTalk(talkHooks{Close: bill}), func(t *testing.T, a *app) {
		st := openTalk(t, a.open("s"), 0)
		sendNumbers(t, st, 0, 3, 0)
		st.CloseSend()
		recvNumbers(t, st, 0, 3)
		wantEOF(t, st)
		a.Advance(2 * time.Minute)
		if n := a.FailedWork("s"); n != 1 {
			t.Fatalf("%d failures are kept", n)
		}
		isFixed.Store(true)
		if err := a.RetryFailures("s"); err != nil {
			t.Fatal(err)
		}
		a.wantJournal("s", "done: heard 3, sent 3")
		if len(keys) != 1 || a.FailedWork("s") != 0 {
			t.Errorf("%d idempotency keys, %d failures", len(keys), a.FailedWork("s"))
		}
	})
}

func TestSessionExpiresAfterItsStreams(t *testing.T) {
	run(t, serveTalk(talkHooks{}), func(t *testing.T, a *app) {
		s := a.Open("ada", baton.OpenOptions{ID: "s", TTL: time.Minute})
		sendNumbers(t, openTalk(t, s, 0), 0, 3, 0)
		done := openTalk(t, s, 0)
		done.CloseSend()
		wantEOF(t, done)
		s.Leave()
		a.Advance(62 * time.Second)
		if owner := a.Owner("s"); owner != "" {
			t.Errorf("the session is still on %s", owner)
		}
	})
}

func TestTaskWhoseCheckpointDoesNotFitLeavesNoHole(t *testing.T) {
	register := func(mux *handlers.Mux) {
		speak := handlers.Task(mux, "speak", func(t *handlers.TaskCtx, id string) (none, error) {
			for n, size := range []int{0, 600 << 10, 0} {
				_ = handlers.TaskStream(t, talk, id).Send(fmt.Sprint(n), strings.Repeat("x", size)) // it ignores errors
				time.Sleep(time.Second)
			}
			return none{}, nil
		}, func(tx *handlers.Tx, _ none, err error) error { return handlers.OpenStreams(tx, talk)[0].Fail(err) })
		serveTalk(talkHooks{Open: func(tx *handlers.Tx, s *talkServer, _ int) error {
			return errors.Join(tx.Put("ballast", make([]byte, 600<<10)), speak.Start(tx, s.ID()))
		}})(mux)
	}
	run(t, register, func(t *testing.T, a *app) {
		if got, err := recvEnd(t, openTalk(t, a.open("s"), 0), 0); got != 1 || baton.CodeOf(err) != baton.CodeStateTooLarge {
			t.Errorf("the stream has ended after %d messages with %v", got, err)
		}
	})
}

// TestSenderDoesNotWaitForRoundTrips: so many small messages are on their way at once that a round trip of 100 ms
// allows far more than 200 a second.
func TestSenderDoesNotWaitForRoundTrips(t *testing.T) {
	var waiting atomic.Bool
	hold := func(tx *handlers.Tx, s *talkServer, m string) error {
		if waiting.Load() {
			return handlers.ErrLater
		}
		return countAndEcho(tx, s, m)
	}
	run(t, serveTalk(talkHooks{Message: hold}), func(t *testing.T, a *app) {
		waiting.Store(true)
		st := openTalk(t, a.open("s"), 0)
		sendNumbers(t, st, 0, 1000, 0) // it would block if the window were smaller
		waiting.Store(false)
		recvNumbers(t, st, 0, 1000)
	})
}
