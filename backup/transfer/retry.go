package transfer

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// pauseFirst is the pause after the first failure. It doubles up to pauseMax.
	pauseFirst = 100 * time.Millisecond
	pauseMax   = 5 * time.Second
	// briefAttempts bounds the attempts of a caller that is not patient. Their pauses add up to three seconds.
	briefAttempts = 6
)

// Timeouts says for how long the attempts of a request may be silent. Each stall uses up one element, and the elements
// add up to [Patience].
type Timeouts []time.Duration

var (
	// Prompt replaces a dead connection soon. The last attempt waits longer, in case the target is only slow.
	Prompt = Timeouts{10 * time.Second, 10 * time.Second, 10 * time.Second, 30 * time.Second}
	// Buffered is for large uploads. Their bytes may still move in the buffers of the receiver, where the sender cannot
	// see them.
	Buffered = Timeouts{30 * time.Second, 30 * time.Second}
)

type temporaryError struct{ error }

func (e temporaryError) Unwrap() error { return e.error }

// Temporary marks an error as one after which [Retry] tries again.
func Temporary(err error) error { return temporaryError{err} }

type patientKey struct{}

// Patiently returns a context under which [Retry] outlasts an outage of up to [Patience]. It is for the requests of a
// long transfer, whose failure would waste the work so far.
func Patiently(ctx context.Context) context.Context {
	return context.WithValue(ctx, patientKey{}, true)
}

// Retry calls attempt until it succeeds, or fails with an error that is not [Temporary]. An attempt that makes no
// progress is canceled and repeated.
//
// Retry gives up once the stalls and pauses add up to [Patience]. That also ends the [Run] around ctx, whose next request
// would wait as long again. Unless ctx is from [Patiently], it also gives up after a few attempts, so that a wrong
// address is reported at once.
func Retry(ctx context.Context, timeouts Timeouts, attempt func(context.Context) error) error {
	var waited time.Duration
	pause := pauseFirst
	for attempts := 1; ; attempts++ {
		watched, stop := Watch(ctx, timeouts[0])
		err := attempt(watched)
		hasStalled := watched.Err() != nil
		stop(nil)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case hasStalled:
			waited += timeouts[0]
			timeouts = timeouts[1:]
			err = errStalledFor(waited.Round(time.Second))
		case !errors.As(err, new(temporaryError)):
			return err
		}
		isExhausted := waited >= Patience || len(timeouts) == 0
		if isExhausted || attempts == briefAttempts && ctx.Value(patientKey{}) == nil {
			err = fmt.Errorf("%w, in %d attempts", err, attempts)
			if isExhausted {
				abortRun(ctx, err)
			}
			return err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return fmt.Errorf("%w, after: %v", context.Cause(ctx), err)
		}
		waited += pause
		pause = min(2*pause, pauseMax)
	}
}
