package application

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

// keyLog records the idempotency key of each run, by the kind of request.
type keyLog struct {
	mu   sync.Mutex
	keys map[handlers.RequestKind][]string
	// hang is the kind of request whose next run lasts until its node crashes.
	hang  handlers.RequestKind
	ended bool // the test is over, and its clients leave
}

func (l *keyLog) middleware(next handlers.Invoker) handlers.Invoker {
	return func(r handlers.Request) ([]byte, error) {
		l.mu.Lock()
		if l.keys == nil {
			l.keys = map[handlers.RequestKind][]string{}
		}
		if !l.ended {
			l.keys[r.Kind] = append(l.keys[r.Kind], r.Fence.IdempotencyKey())
		}
		hang := l.hang == r.Kind
		if hang {
			l.hang = ""
		}
		l.mu.Unlock()
		if hang {
			<-r.Context().Done()
			return nil, r.Context().Err()
		}
		return next(r)
	}
}

// causes returns the runs of a kind as letters: the same letter for the same key.
func (l *keyLog) causes(kind handlers.RequestKind) (letters string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var seen []string
	for _, key := range l.keys[kind] {
		if !slices.Contains(seen, key) {
			seen = append(seen, key)
		}
		letters += string(rune('a' + slices.Index(seen, key)))
	}
	return letters
}

func (l *keyLog) hangNext(kind handlers.RequestKind) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hang = kind
}

// runEveryCause makes each kind of handler run in the session "s".
func runEveryCause(t *testing.T, l *keyLog, crashIn handlers.RequestKind) {
	var work handlers.TypedTask[none]
	run(t, func(mux *handlers.Mux) {
		mux.Use(l.middleware)
		registerPresence(mux)
		work = handlers.Task(
			mux,
			"work",
			func(*handlers.TaskCtx, none) (none, error) { return none{}, nil },
			func(*handlers.Tx, none, error) error { return nil },
		)
		mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return handlers.Permanent(errors.New("no")) })
		mux.OnAlarmFailure(func(*handlers.Tx, string, []byte, error) error { return nil })
		mux.Handle("refuse", func(*handlers.Tx, []byte) ([]byte, error) { return nil, baton.AppError("no", "") })
		mux.OnUndeliverable(func(*handlers.Tx, handlers.Message, error) error { return nil })
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		start := a.action(func(tx *handlers.Tx) error {
			return errors.Join(work.Start(tx, none{}), setAlarm(0)(tx), tx.Send("s", "refuse", nil))
		})
		step := func(do func()) {
			done := make(chan struct{})
			go func() { defer close(done); do() }()
			a.Settle()
			l.mu.Lock()
			hangs := crashIn != "" && l.hang == ""
			l.mu.Unlock()
			if hangs {
				crashIn = ""
				a.CrashOwner("s")
			}
			a.Advance(time.Minute)
			<-done
		}
		backend := a.Backend().Session("s")
		l.hangNext(crashIn)
		for range 2 {
			var bob *baton.Session
			step(func() { bob, _ = a.Client("bob").Resume(t.Context(), "s", s.Secret()) })
			step(func() { _ = bob.Detach(t.Context()) })
			step(func() { _, _ = runAction.Call(t.Context(), s, start) })
			step(func() { _, _ = runAction.Call(t.Context(), backend, start) })
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.ended = true
	})
}

func TestKeysOutlastCrashes(t *testing.T) {
	for kind, want := range map[handlers.RequestKind]string{
		handlers.KindCall: "aab", handlers.KindNodeCall: "aab", handlers.KindJoin: "abbc", handlers.KindLeave: "aab",
		handlers.KindAlarm: "aabcd", handlers.KindAlarmFailure: "aabcd", handlers.KindTask: "aabcd", handlers.KindTaskResult: "aabcd",
		handlers.KindMessage: "aabcd", handlers.KindUndeliverable: "aabcd",
	} {
		t.Run(string(kind), func(t *testing.T) {
			l := &keyLog{}
			runEveryCause(t, l, kind)
			if got := l.causes(kind); got != want {
				t.Errorf("the runs have the keys %s, want %s", got, want)
			}
		})
	}
}

// Two clusters that do the same use the same positions, epochs and incarnations, as two restores of one backup do.
func TestKeysDifferBetweenCauses(t *testing.T) {
	first := map[string]string{}
	for cluster := range 2 {
		l := &keyLog{}
		runEveryCause(t, l, "")
		for kind, keys := range l.keys {
			for i, key := range keys {
				name := fmt.Sprintf("%s %d in cluster %d", kind, i, cluster)
				if first[key] != "" {
					t.Errorf("%s has the key of %s", name, first[key])
				}
				first[key] = name
			}
		}
	}
}

func TestKeysOutlastRetries(t *testing.T) {
	l := &keyLog{}
	var work handlers.TypedTask[none]
	failTwice := func(kind handlers.RequestKind) error {
		if len(l.causes(kind))%3 != 0 {
			return errors.New("no response")
		}
		return nil
	}
	run(t, func(mux *handlers.Mux) {
		mux.Use(l.middleware)
		mux.OnAlarm(func(*handlers.Tx, string, []byte) error { return failTwice(handlers.KindAlarm) })
		work = handlers.Task(mux, "work", func(*handlers.TaskCtx, none) (none, error) { return none{}, failTwice(handlers.KindTask) },
			func(*handlers.Tx, none, error) error { return failTwice(handlers.KindTaskResult) })
	}, func(t *testing.T, a *app) {
		s := a.open("s")
		a.do(s, func(tx *handlers.Tx) error { return tx.SetRecurringAlarm("a", time.Now(), time.Minute, nil) })
		for range 2 {
			a.do(s, func(tx *handlers.Tx) error { return work.Start(tx, none{}) })
			a.Move("s")
			a.Advance(45 * time.Second)
		}
		for _, kind := range []handlers.RequestKind{handlers.KindAlarm, handlers.KindTask, handlers.KindTaskResult} {
			if got := l.causes(kind); got != "aaabbb" {
				t.Errorf("the runs of kind %s have the keys %s, want aaabbb", kind, got)
			}
		}
	})
}
