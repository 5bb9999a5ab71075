package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/server/auth"
	"github.com/baton-cluster/baton/test/rig"
)

// The new defaults of feature level 3 take nothing from an existing cluster until its upgrade is final, and it gets no quotas.
func TestDefaultsOfAnUpgradedCluster(t *testing.T) {
	t.Parallel()
	m := newMachinesAtLevel2(t)
	key, authorize := newIssuer(t)
	m.configs[0].Authorize = authorize
	m.run(0)
	a := &accessCluster{testCluster: m.testCluster, ctx: m.ctx, key: key}
	op, eve := m.on(0), a.clientWith(a.jwt("eve")("other"), m.User...)
	existing, err := eve.Open(m.ctx, baton.OpenOptions{})
	rig.Must(t, err)
	rig.Must(t, existing.Detach(m.ctx))

	_, err = op.FinalizeUpgrade(m.ctx)
	rig.Must(t, err)
	_, err = eve.Open(m.ctx, baton.OpenOptions{})
	wantCode(t, err, wire.Code_NOT_AUTHORISED)
	_, err = eve.Resume(m.ctx, existing.ID(), existing.Secret())
	rig.Must(t, err)
	_, err = a.clientWith(a.jwt("ada")(auth.GeneratedIDs), m.User...).Open(m.ctx, baton.OpenOptions{})
	rig.Must(t, err)

	limits, err := op.Limits(m.ctx)
	if err != nil || limits.Identity != (admin.Quota{}) {
		t.Errorf("the quota of each user is %+v: %v", limits.Identity, err)
	}
	st, err := op.Status(m.ctx)
	rig.Must(t, err)
	for _, command := range []string{"baton settings set identity-sessions=10000", "baton settings set identity-bytes=1024MiB"} {
		if !slices.ContainsFunc(st.Advice(), func(line string) bool { return strings.HasSuffix(line, command) }) {
			t.Errorf("the advice lacks %q: %q", command, st.Advice())
		}
	}
}

func TestOneUserCannotFillANewCluster(t *testing.T) {
	t.Parallel()
	key, authorize := newIssuer(t)
	a := &accessCluster{ctx: rig.Context(t), key: key}
	a.testCluster = startSingleNode(t, func(_ int, cfg *server.Config) {
		cfg.Authorize, cfg.DiskBudget, cfg.UserRate = authorize, 16<<20, -1
	})
	fill := func(c *baton.Client, id string, shared bool) error {
		s, err := c.Open(a.ctx, baton.OpenOptions{ID: id, Shared: shared, TTL: baton.TTLNever})
		if err == nil {
			_, err = s.Put(a.ctx, "k", make([]byte, 900<<10))
		}
		return err
	}
	eve := a.clientWith(a.jwt("eve")("*"), a.User...)
	for _, shared := range []bool{false, true} {
		var err error
		for i := 0; err == nil; i++ {
			err = fill(eve, fmt.Sprint("eve-", shared, i), shared)
		}
		wantCode(t, err, wire.Code_QUOTA_EXCEEDED)
	}
	rig.Must(t, fill(a.clientWith(a.jwt("bob")("*"), a.User...), "bob", false))

	st, err := a.Admin().Status(a.ctx)
	if err != nil || st.AdvisedQuota != (admin.Quota{}) {
		t.Errorf("the status advises %+v: %v", st.AdvisedQuota, err)
	}
}
