package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/node/recovery"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/server"
	"github.com/baton-cluster/baton/test/rig"
)

func TestOneUserCannotFillANewCluster(t *testing.T) {
	t.Parallel()
	a := &accessCluster{ctx: rig.Context(t)}
	a.testCluster = startSingleNode(t, func(_ int, cfg *server.Config) {
		cfg.Authorize, cfg.DiskBudget, cfg.UserRate = byName, 16<<20, -1
	})
	fill := func(c *baton.Client, id string, shared bool) error {
		s, err := c.Open(a.ctx, baton.OpenOptions{ID: id, Shared: shared, TTL: baton.TTLNever})
		if err == nil {
			_, err = s.Put(a.ctx, "k", make([]byte, 900<<10))
		}
		return err
	}
	eve := a.clientWith("eve", a.User...)
	for _, shared := range []bool{false, true} {
		var err error
		for i := 0; err == nil; i++ {
			err = fill(eve, fmt.Sprint("eve-", shared, i), shared)
		}
		wantCode(t, err, wire.Code_QUOTA_EXCEEDED)
	}
	rig.Must(t, fill(a.clientWith("bob", a.User...), "bob", false))

	st, err := a.Admin().Status(a.ctx)
	if err != nil || st.AdvisedQuota != (admin.Quota{}) {
		t.Errorf("the status advises %+v: %v", st.AdvisedQuota, err)
	}
}

func TestStatusAdvisesMissingQuotas(t *testing.T) {
	t.Parallel()
	m := newMachines(t)
	restored := recovery.NewCluster{Data: m.configs[0].Data, PKI: m.PKI, InitPKI: true, Name: "n1", MgmtAddr: m.Mgmt[0]}
	_, err := recovery.Restore(m.ctx, restored, emptyBackup(t)) // its cluster has no quotas
	rig.Must(t, err)
	m.run(0)
	st, err := m.on(0).Status(m.ctx)
	rig.Must(t, err)
	for _, command := range []string{"baton settings set identity-sessions=10000", "baton settings set identity-bytes=1024MiB"} {
		if !slices.ContainsFunc(st.Advice(), func(line string) bool { return strings.HasSuffix(line, command) }) {
			t.Errorf("the advice lacks %q: %q", command, st.Advice())
		}
	}
}
