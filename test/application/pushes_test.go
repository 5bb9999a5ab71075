package application

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// openBare opens a session whose pushes have no receiver yet.
func (a *app) openBare(id string) *baton.Session {
	s, err := a.Client("ada").Open(a.t.Context(), baton.OpenOptions{ID: id, Shared: true})
	rig.Must(a.t, err)
	return s
}

func (a *app) push(session string, payloads ...string) {
	for _, payload := range payloads {
		rig.Must(a.t, a.Backend().Push(a.t.Context(), session, []byte(payload)))
	}
	a.Settle()
}

// readPushes returns the payloads of up to n pushes, and the error that came before the last of them.
func readPushes(ctx context.Context, s *baton.Session, n int) (payloads []string, _ error) {
	for p, err := range s.Pushes(ctx) {
		if err != nil {
			return payloads, err
		}
		if payloads = append(payloads, string(p.Payload)); len(payloads) == n {
			break
		}
	}
	return payloads, nil
}

func TestLoopsOverPushesLoseNone(t *testing.T) {
	run(t, func(*handlers.Mux) {}, func(t *testing.T, a *app) {
		s := a.openBare("s")
		want := func(ctx context.Context, n int, wantErr error, payloads ...string) {
			t.Helper()
			if got, err := readPushes(ctx, s, n); !slices.Equal(got, payloads) || !errors.Is(err, wantErr) {
				t.Errorf("got %q and %v, want %q and %v", got, err, payloads, wantErr)
			}
		}
		a.push("s", "a", "b")
		want(t.Context(), 1, nil, "a")

		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		want(cancelled, 1, context.Canceled)

		brief, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		want(brief, 2, context.DeadlineExceeded, "b")

		go want(t.Context(), 2, nil, "c", "d")
		a.Move("s")
		want(t.Context(), 1, &baton.Error{Code: baton.CodeBadRequest})
		a.push("s", "c")
		a.CrashOwner("s")
		a.push("s", "d", "e")

		rig.Must(t, a.Backend().CloseSession(t.Context(), "s"))
		<-s.Done()
		want(t.Context(), 2, baton.ErrSessionClosed, "e")
	})
}

func TestLoopOverPushesIsRefusedBesideOnPush(t *testing.T) {
	run(t, func(*handlers.Mux) {}, func(t *testing.T, a *app) {
		_, err := readPushes(t.Context(), a.open("s").Session, 1)
		wantCode(t, err, baton.CodeBadRequest)
	})
}

// A session's only client can push more than the outbox holds only if its loop acknowledges the pushes.
func TestLoopAcknowledgesPushes(t *testing.T) {
	run(t, func(*handlers.Mux) {}, func(t *testing.T, a *app) {
		s, err := a.Client("ada").Open(t.Context(), baton.OpenOptions{})
		rig.Must(t, err)
		for range wire.OutboxMax + 1 {
			a.do(s, func(tx *handlers.Tx) error { return tx.Push([]byte("x")) })
			_, err := readPushes(t.Context(), s, 1)
			rig.Must(t, err)
		}
	})
}

func TestLoopOverPushesContinuesAfterAGap(t *testing.T) {
	const last = 3 * wire.OutboxMax
	run(t, func(*handlers.Mux) {}, func(t *testing.T, a *app) {
		s := a.openBare("s")
		for i := range last {
			a.push("s", fmt.Sprint(i+1))
		}
		next, gaps := uint64(1), 0
		for p, err := range s.Pushes(t.Context()) {
			from, to := p.Seq, p.Seq
			if gap, ok := errors.AsType[*baton.GapError](err); ok {
				from, to = gap.From, gap.To
				gaps++
			} else {
				rig.Must(t, err)
			}
			if from != next {
				t.Fatalf("got %d to %d, want %d next", from, to, next)
			}
			if next = to + 1; next > last {
				break
			}
		}
		if gaps == 0 {
			t.Error("no gap was reported")
		}
	})
}
