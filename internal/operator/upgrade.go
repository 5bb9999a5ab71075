package operator

import (
	"context"

	"github.com/baton-cluster/baton/admin"
)

// Levels raises the cluster's feature level. *cluster.Levels implements it.
type Levels interface {
	Finalize(context.Context) (from, to uint32, err error)
}

func (o *Operator) finalizeUpgrade(ctx context.Context, _ struct{}) (u admin.Upgrade, err error) {
	u.From, u.To, err = o.cfg.Levels.Finalize(ctx)
	return u, err
}
