package nemesis

import (
	"context"
	"math/rand/v2"
	"time"
)

// Apps is the set of app processes, numbered from 0. A Runner calls one method at a time.
type Apps interface {
	Count() int
	Kill(app int)
	Start(app int) error
	// Deploy starts a new process, and then stops the old process with SIGTERM.
	Deploy(ctx context.Context, app int) error
}

// appPause is the time between two deploys or kills of apps.
const appPause = time.Second

// disturbApps deploys or kills apps repeatedly, until the fault's time is over.
func (r *Runner) disturbApps(ctx context.Context, f Fault, rng *rand.Rand) {
	if r.Apps == nil {
		r.logf("no %s: no apps run", f.Kind)
		return
	}
	end, cancel := context.WithTimeout(ctx, f.For)
	defer cancel()
	r.appTurn <- struct{}{}
	defer func() { <-r.appTurn }()
	for ; end.Err() == nil; sleep(end, appPause) {
		victims := rng.Perm(r.Apps.Count())
		if f.Kind == AppDeploy {
			for _, i := range victims {
				r.try(r.Apps.Deploy(ctx, i), "deploy app %d", i+1)
			}
			continue
		}
		if rng.IntN(3) > 0 {
			victims = victims[:1]
		}
		for _, i := range victims {
			r.Apps.Kill(i)
			r.logf("kill app %d", i+1)
		}
		sleep(end, time.Duration(rng.Int64N(int64(f.For)/2+1)))
		for _, i := range victims {
			r.try(r.Apps.Start(i), "start app %d", i+1)
		}
	}
}
