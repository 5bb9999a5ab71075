package workload

import (
	"context"
	"encoding/hex"
	"time"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/internal/lab/checker"
)

// ReadFinal attaches c to a session and reads its counter and register, for the checker. through
// names the node that c is connected to.
func ReadFinal(ctx context.Context, c *baton.Client, k checker.SessionKey, through string, limit time.Duration) checker.Final {
	out := checker.Final{Session: k.Session, Through: through}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := func() error {
		secret, err := hex.DecodeString(k.Secret)
		if err != nil {
			return err
		}
		s, err := c.Resume(ctx, k.Session, secret)
		if err != nil {
			return err
		}
		if out.Counter, _, err = ReadVersion(ctx, s, checker.KeyCounter); err != nil {
			return err
		}
		if out.Version, _, err = ReadVersion(ctx, s, checker.KeyRegister); err != nil {
			return err
		}
		return s.Detach(ctx)
	}()
	if err != nil {
		out.Err, out.Cause = err.Error(), err
	}
	return out
}
