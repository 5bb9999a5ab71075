package transport

import (
	"bytes"
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/test/rig"
)

func sampleRequest() *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("id"), Addr: []byte("addr")},
		Term:      7, PrevLogEntry: 300, PrevLogTerm: 6, LeaderCommitIndex: 299,
		Entries: []*raft.Log{
			{Index: 301, Term: 6, Type: raft.LogBarrier},
			{Index: 302, Term: 7, Data: []byte("data"), Extensions: []byte("more"), AppendedAt: time.Unix(1e9, 5)},
		},
	}
}

// Requests and responses arrive unchanged, and a request fails if its response does not arrive.
func TestAppendStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id := []byte("0123456789abcdef")
		far := member(t, Members{Self: "far", ClusterID: id}, nil)
		near := member(t, Members{Self: "near", ClusterID: id, Servers: map[string][]string{"far": {"far:1"}}},
			func(context.Context, string) (net.Conn, error) { return connect(t, far), nil })
		conn, err := near.dialByID("far", testTime, true)
		rig.Must(t, err)
		p := newStreamPipeline(conn, testTime)
		defer p.Close()
		send := func() raft.RPC {
			_, err := p.AppendEntries(sampleRequest(), &raft.AppendEntriesResponse{})
			rig.Must(t, err)
			rpc := <-far.appends
			if diff := cmp.Diff(sampleRequest(), rpc.Command); diff != "" {
				t.Error(diff)
			}
			return rpc
		}
		for _, want := range []*raft.AppendEntriesResponse{{Term: 7, LastLog: 300, Success: true}, {Term: 8, LastLog: 5}} {
			rpc := send()
			synctest.Wait()
			if len(p.Consumer()) > 0 {
				t.Fatal("a response arrived before raft responded")
			}
			rpc.Respond(want, nil)
			f := <-p.Consumer()
			rig.Must(t, f.Error())
			if diff := cmp.Diff(want, f.Response()); diff != "" {
				t.Error(diff)
			}
		}
		send()
		if f := <-p.Consumer(); f.Error() == nil || f.Response().Success {
			t.Errorf("without a response: %+v, %v", f.Response(), f.Error())
		}
		if _, err := p.AppendEntries(sampleRequest(), &raft.AppendEntriesResponse{}); err == nil {
			t.Error("a failed pipeline accepted a request")
		}
	})
}

func FuzzReadRequest(f *testing.F) {
	good := appendRequest(nil, sampleRequest())
	f.Add(good)
	for n := range len(good) - lengthBytes {
		f.Add(append([]byte{0, 0, 0, byte(n)}, good[lengthBytes:]...))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		req, err := readRequest(bytes.NewReader(b))
		if err != nil {
			return
		}
		again, err := readRequest(bytes.NewReader(appendRequest(nil, req)))
		rig.Must(t, err)
		if diff := cmp.Diff(req, again); diff != "" {
			t.Error(diff)
		}
	})
}
