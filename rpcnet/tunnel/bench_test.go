//go:build unix

package tunnel

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/internal/pki/pkitest"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/rpcnet"
	"github.com/baton-cluster/baton/rpcnet/channels"
	"github.com/baton-cluster/baton/test/rig"
)

// BenchmarkRelay compares relayed echoes over QUIC and through tunnels, in alternating turns of three seconds. The callers
// reach the relay in memory, so only the hop between the nodes has packets. To lose 1 % of them, run as root:
//
//	unshare -n sh -c 'ip link set lo up &&
//	  nft "table inet t { chain c { type filter hook input priority 0; numgen random mod 100 0 drop; }; }" &&
//	  go test -run - -bench Relay -benchtime 1x ./rpcnet/tunnel'
func BenchmarkRelay(b *testing.B) {
	for _, load := range []struct {
		callers int
		pause   time.Duration // the mean time between a caller's calls
	}{{1, 0}, {64, 50 * time.Millisecond}, {64, 0}} {
		for _, way := range []string{"quic", "tunnel", "quic", "tunnel"} {
			b.Run(fmt.Sprintf("callers=%d/pause=%v/%s", load.callers, load.pause, way), func(b *testing.B) {
				measureCalls(b, relayedStreams(b, way, load.callers), load.pause)
			})
		}
	}
}

// relayedStreams returns attached streams that one node relays to another.
func relayedStreams(b *testing.B, way string, count int) (streams []rpcnet.MuxStream) {
	owner := startNode(b, serveEchoes)
	to := rpcnet.RelayTarget{TLS: pkitest.Node(b, "n2").RelayClient()}
	var relay node
	relay = startNode(b, func(st *rpcnet.Stream, first *wire.ClientFrame) { _ = relay.user.Relay(st.Context(), st, first, to) })
	if way == "quic" {
		to.Addrs = []string{owner.user.Addr().String()}
	} else {
		rig.Must(b, relay.Connect(b.Context(), owner.addr()))
		to.Tunnel = func(ctx context.Context) (rpcnet.MuxStream, error) { return relay.Open(ctx, owner.addr(), "") }
	}
	near, far := net.Pipe()
	cfg := channels.Config{
		Clock: env.OSClock{}, Workers: relay.workers, ChannelsMax: channelsMax, SilenceMax: silenceMax, PingEvery: time.Second,
		HasLeader: func() bool { return true },
	}
	client := channels.Client(channels.NewLine(near, near, relay.workers), cfg)
	cfg.TLS.NegotiatedProtocol = rpcnet.ALPNRelay
	server := channels.Server(channels.NewLine(far, far, relay.workers), cfg)
	b.Cleanup(func() { _ = near.Close() })
	for range count {
		stream, err := client.OpenStream()
		rig.Must(b, err)
		accepted, err := server.AcceptStream(b.Context())
		rig.Must(b, err)
		relay.workers.Go(func() { relay.user.ServeTunnel(server, accepted, "caller") })
		rig.Must(b, exchange(stream, attachFrame(), []byte("n2")))
		streams = append(streams, stream)
	}
	return streams
}

func measureCalls(b *testing.B, streams []rpcnet.MuxStream, pause time.Duration) {
	times := make([][]time.Duration, len(streams))
	before, end := processorTime(b), time.Now().Add(3*time.Second)
	var callers sync.WaitGroup
	for i, stream := range streams {
		callers.Go(func() {
			payload := make([]byte, 100)
			for f := requestFrame(payload); time.Now().Before(end); {
				time.Sleep(rand.N(2*pause + 1))
				began := time.Now()
				if err := exchange(stream, f, payload); err != nil {
					b.Error(err)
					return
				}
				times[i] = append(times[i], time.Since(began))
			}
		})
	}
	callers.Wait()
	used, all := processorTime(b)-before, slices.Concat(times...)
	slices.Sort(all)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(len(all)), "calls")
	b.ReportMetric(float64(used.Microseconds())/float64(len(all)), "cpu-µs/call")
	for _, percentile := range []float64{50, 99, 99.9} {
		b.ReportMetric(all[int(percentile/100*float64(len(all)))].Seconds()*1000, fmt.Sprintf("p%v-ms", percentile))
	}
}

func processorTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	rig.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
