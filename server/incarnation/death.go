package incarnation

import (
	"bytes"
	"log/slog"
	"net"
	"sync"

	"github.com/baton-cluster/baton/cluster/lease"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

// DeathsConfig holds the dependencies of Deaths. All fields are required.
type DeathsConfig struct {
	Self string // this node's id
	// Ready reports whether the node has finished starting. View and OnDeath are not called
	// before that.
	Ready func() bool
	View  func(func(*state.Reader))
	// OnDeath is called once for each incarnation whose process is proven to have ended.
	OnDeath func(worker string)
	Log     *slog.Logger
}

// Deaths verifies the death notices of other nodes and remembers them.
type Deaths struct {
	cfg   DeathsConfig
	mu    sync.Mutex
	ended map[string]uint64 // the last incarnation whose process has ended, by worker id
}

// NewDeaths returns a Deaths that has seen no notice.
func NewDeaths(cfg DeathsConfig) *Deaths { return &Deaths{cfg: cfg, ended: map[string]uint64{}} }

// InterceptNotices returns the UDP side of the management port without death notices, for gossip.
// The notices are handled while the caller reads.
func (d *Deaths) InterceptNotices(port net.PacketConn) net.PacketConn {
	return noticePort{port, d.handleNotice}
}

// ProcessHasEnded reports whether the process of a worker's incarnation is proven to have ended (L7).
func (d *Deaths) ProcessHasEnded(worker string, incarnation uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return incarnation != 0 && d.ended[worker] == incarnation
}

// handleNotice records a valid notice, and reports whether it was valid. The sender needs no
// certificate: the secret in the notice is the proof.
func (d *Deaths) handleNotice(notice lease.Death) bool {
	if !d.cfg.Ready() {
		return false // the supervisor sends it again
	}
	var row *wire.WorkerRow
	d.cfg.View(func(st *state.Reader) { row = st.Worker(notice.Worker) })
	if row == nil || notice.Worker == d.cfg.Self || !bytes.Equal(row.GetNonce(), notice.Hash()) {
		return false
	}
	d.mu.Lock()
	known := d.ended[notice.Worker] == row.GetIncarnation()
	d.ended[notice.Worker] = row.GetIncarnation()
	d.mu.Unlock()
	if !known {
		d.cfg.Log.Info("a node's process has ended", "name", row.GetName(), "incarnation", row.GetIncarnation())
		d.cfg.OnDeath(notice.Worker)
	}
	return true
}

// noticePort is the UDP side of the management port. It handles and acknowledges death
// notices, and returns all other packets to its reader.
type noticePort struct {
	net.PacketConn
	handle func(lease.Death) bool
}

func (p noticePort) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		size, from, err := p.PacketConn.ReadFrom(b)
		if err != nil {
			return size, from, err
		}
		d, ok := lease.DecodeDeath(b[:size])
		if !ok {
			return size, from, nil
		}
		if p.handle(d) {
			_, _ = p.PacketConn.WriteTo([]byte{1}, from)
		}
	}
}
