package transfer

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
)

func TestOnlyPatientCallersOutlastAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		retry := func(ctx context.Context, outage time.Duration) error {
			end := time.Now().Add(outage)
			return Retry(ctx, Prompt, func(context.Context) error {
				if time.Now().Before(end) {
					return Temporary(syscall.ECONNREFUSED)
				}
				return nil
			})
		}
		for _, c := range []struct {
			ctx    context.Context
			outage time.Duration
			want   error
		}{
			{t.Context(), time.Second, nil},
			{t.Context(), Patience / 2, syscall.ECONNREFUSED},
			{Patiently(t.Context()), Patience / 2, nil},
			{Patiently(t.Context()), 2 * Patience, syscall.ECONNREFUSED},
		} {
			if err := retry(c.ctx, c.outage); !errors.Is(err, c.want) {
				t.Errorf("an outage of %v: %v, want %v", c.outage, err, c.want)
			}
		}
	})
}

func TestRunLeavesOneHangBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		guard, release, calls := env.NewHangGuard(), make(chan struct{}), make(chan struct{}, 3)
		defer close(release)
		for range cap(calls) {
			err := Run(t.Context(), guard, func(ctx context.Context) error {
				return Run(ctx, env.NewHangGuard(), func(context.Context) error {
					calls <- struct{}{}
					<-release
					return nil
				})
			})
			if !errors.Is(err, ErrStalled) || len(calls) != 1 {
				t.Errorf("%v, after %d calls", err, len(calls))
			}
		}
	})
}

func TestRunLastsWhileARequestAdvances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		err := Run(t.Context(), env.NewHangGuard(), func(ctx context.Context) error {
			return Retry(ctx, Prompt, func(ctx context.Context) error {
				for range 1000 {
					time.Sleep(time.Second)
					Progress(ctx)
				}
				return ctx.Err()
			})
		})
		if err != nil {
			t.Error(err)
		}
	})
}

// Each attempt seems to advance at first, because the kernel accepts its bytes.
func TestSilentRequestEndsItsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		attempts := make(chan struct{}, 100)
		request := func(ctx context.Context) error {
			if ctx.Err() == nil {
				attempts <- struct{}{}
			}
			Progress(ctx)
			<-ctx.Done()
			return ctx.Err()
		}
		err := Run(t.Context(), env.NewHangGuard(), func(ctx context.Context) error {
			return errors.Join(Retry(ctx, Prompt, request), Retry(ctx, Prompt, request))
		})
		synctest.Wait()
		if !errors.Is(err, ErrStalled) || len(attempts) != len(Prompt) {
			t.Errorf("%v, after %d attempts", err, len(attempts))
		}
	})
}
