package transport

import (
	"bytes"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

func TestRecordedAppendIsWrittenAndRead(t *testing.T) {
	req := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("leader"), Addr: []byte("10.0.0.1:7401")},
		Term:      7, PrevLogEntry: 300, PrevLogTerm: 6, LeaderCommitIndex: 299,
		Entries: []*raft.Log{
			{Index: 301, Term: 7, Type: raft.LogCommand, Data: []byte("data"), Extensions: []byte("x"), AppendedAt: time.Unix(1.8e9, 5)},
			{Index: 302, Term: 7, Type: raft.LogNoop, AppendedAt: time.Unix(1.8e9, 6)},
		},
	}
	written := appendRequest(nil, req)
	rig.SameBytes(t, "append", written)
	read, err := readRequest(bytes.NewReader(written))
	rig.Must(t, err)
	if diff := cmp.Diff(req, read); diff != "" {
		t.Error(diff)
	}
}

func TestRecordedAppendResponseIsWrittenAndRead(t *testing.T) {
	resp := raft.AppendEntriesResponse{Term: 7, LastLog: 302, Success: true}
	var written bytes.Buffer
	rig.Must(t, writeResponse(&written, &resp))
	rig.SameBytes(t, "append-response", written.Bytes())
	read, err := readResponse(&written)
	rig.Must(t, err)
	if diff := cmp.Diff(resp, read); diff != "" {
		t.Error(diff)
	}
}

func TestRecordedPreambleIsWrittenAndAccepted(t *testing.T) {
	hello := &wire.PeerHello{Version: wire.Version, ClusterId: []byte("cluster"), Node: "a", AppendStream: true}
	var written bytes.Buffer
	rig.Must(t, writePreamble(&written, hello))
	rig.SameBytes(t, "preamble", written.Bytes())
	read, err := readPreamble(&written)
	rig.Must(t, err)
	if refusal := (Members{Self: "b", ClusterID: hello.ClusterId}).checkPreamble(read, "a"); refusal != nil || !proto.Equal(read, hello) {
		t.Errorf("%v is read as %v, with the refusal %v", hello, read, refusal)
	}
}
