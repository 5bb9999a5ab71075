package channels

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-cluster/baton/internal/env"
	"github.com/baton-cluster/baton/rpcnet"
)

// A page gets one heartbeat for all its channels, keeps its connection while it answers, and loses it when it does not.
func TestOneHeartbeatForAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, node := net.Pipe()
		var workers sync.WaitGroup
		defer workers.Wait()
		Server(NewLine(node, node, &workers), Config{
			Clock: env.OSClock{}, Workers: &workers, ChannelsMax: 10, SilenceMax: 12 * time.Second, IsWebSocket: true,
		})
		for id := range uint32(5) {
			_, _ = page.Write(AppendRecord(nil, RecordData, id+1, nil))
		}
		const answers = 10
		began, beats := time.Now(), 0
		for ; beats < 2*answers; beats++ {
			record, err := rpcnet.ReadFrame(page, RecordHeaderBytes, nil)
			if err != nil || record[0] != RecordHeartbeat {
				break
			}
			if beats < answers {
				_, _ = page.Write(AppendRecord(nil, RecordHeartbeat, 0, nil))
			}
		}
		_ = page.Close()
		if took := time.Since(began); beats != answers+3 || took != (answers+4)*4*time.Second {
			t.Errorf("the connection has ended after %d heartbeats and %v", beats, took)
		}
	})
}
