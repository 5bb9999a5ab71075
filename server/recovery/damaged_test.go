package recovery

import (
	"errors"
	"log/slog"
	"net"
	"testing"

	"github.com/baton-cluster/baton/cluster"
	"github.com/baton-cluster/baton/cluster/datadir"
	"github.com/baton-cluster/baton/cluster/offline"
	"github.com/baton-cluster/baton/cluster/raftlog"
	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/wire"
)

// A node that has never known another node cannot be repaired. It must leave its directory to `baton recover`.
func TestLoneDamagedNodeKeepsItsFiles(t *testing.T) {
	c := restored(t)
	_, err := RepairDamagedNode(t.Context(), RepairConfig{
		Name: c.Name, Data: c.Data, PKI: c.PKI, MgmtAddr: "127.0.0.1:0", Advertise: net.Addr.String, Profile: cluster.Profile("local"),
		Network: env.OSNetwork{}, Clock: env.OSClock{}, Log: slog.New(slog.DiscardHandler),
	}, raftlog.DamagedFileError(c.Data, "a test"))
	if !errors.Is(err, raftlog.ErrDamaged) {
		t.Fatalf("got %v, want the damage", err)
	}
	if aside := datadir.SetAsideDirs(c.Data); len(aside) > 0 {
		t.Errorf("files were set aside in %v", aside)
	}
	wantCode(t, recoverDir(c, true, func(*offline.Survivor, bool) {}), wire.Code_OK)
}
