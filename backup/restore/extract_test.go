package restore

import (
	"bytes"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store"
	"github.com/baton-cluster/baton/test/rig"
)

func apply(t *testing.T, s *store.Store, c *wire.Command) *wire.Result {
	res, _ := s.Apply(s.Index()+1, &wire.Entry{TimeUs: 1, Commands: []*wire.Command{c}})
	if res[0].Code != wire.Code_OK {
		t.Fatalf("%.200v: %v", c, res[0].Code)
	}
	return res[0]
}

// fill makes an empty store that of a cluster whose log began at a time, and whose session "s" has the content of pages.
func fill(t *testing.T, s *store.Store, began time.Time, pages []*wire.RestorePage) {
	id := []byte("id")
	init := &wire.InitCluster{ClusterId: id, RedisBudget: 1 << 30, FeatureLevel: wire.FeatureLevel}
	apply(t, s, &wire.Command{Kind: &wire.Command_InitCluster{InitCluster: init}})
	apply(t, s, &wire.Command{Kind: &wire.Command_SyncTime{SyncTime: &wire.SyncTime{OffsetUs: began.UnixMicro()}}})
	begin := &wire.BeginRestore{Session: "s", Nonce: id, SecretHash: id, TtlUs: wire.TTLNeverUS}
	n := apply(t, s, &wire.Command{Kind: &wire.Command_BeginRestore{BeginRestore: begin}}).Current
	for i, page := range pages {
		stage := &wire.StageRestore{Session: "s", Nonce: id, Restore: n, Number: uint64(i), Page: page}
		apply(t, s, &wire.Command{Kind: &wire.Command_StageRestore{StageRestore: stage}})
	}
	end := &wire.EndRestore{Session: "s", Nonce: id, Restore: n, Pages: uint64(len(pages))}
	apply(t, s, &wire.Command{Kind: &wire.Command_EndRestore{EndRestore: end}})
}

// backUp returns the backup of a cluster as fill makes it.
func backUp(t *testing.T, began time.Time, pages []*wire.RestorePage) []byte {
	s := store.New()
	fill(t, s, began, pages)
	var file bytes.Buffer
	rig.Must(t, fsm.WriteSnapshot(&file, s.Snapshot()))
	return file.Bytes()
}

func TestPagesOfABackup(t *testing.T) {
	const hourUS = uint64(time.Hour / time.Microsecond)
	item := func(n uint64) *wire.CollectionChange {
		return &wire.CollectionChange{
			Name:  "b",
			List:  true,
			Last:  n,
			Items: []*wire.ItemChange{{Key: wire.ListKey(n), Value: make([]byte, wire.ValueBytesMax)}},
		}
	}
	want := []*wire.RestorePage{
		{
			Keys: []*wire.Change{{Key: "k"}}, Timers: []*wire.TimerChange{{Id: &wire.TimerID{Name: "t"}, DueUs: 3 * hourUS}},
			Listing:    &wire.Listing{Tags: []string{"user:ada"}, Order: 7, Summary: []byte(`"title"`)},
			Collection: &wire.CollectionChange{Name: "a", List: true, Last: 5},
		},
		{Collection: item(9)}, {Collection: item(10)},
		{Collection: &wire.CollectionChange{Name: "c", Items: []*wire.ItemChange{{Key: "x"}, {Key: "y"}}}},
		{Collection: &wire.CollectionChange{Name: "d", List: true, Last: 1}},
	}
	began, all := time.Unix(1e9, 0), func(string) bool { return true }
	file := backUp(t, began, want)
	x, err := Read(bytes.NewReader(file), nil, all)
	rig.Must(t, err)
	defer x.Close()
	s, err := x.First()
	rig.Must(t, err)
	rig.Must(t, x.eachPage(s, func(page *wire.RestorePage) error {
		if len(want) == 0 || !proto.Equal(page, want[0]) {
			t.Fatalf("unexpected page %.200v", page)
		}
		want = want[1:]
		return nil
	}))
	var export bytes.Buffer
	rig.Must(t, x.Export(&export, s))
	if line := `{"kind":"listing","key":"","json":{"tags":["user:ada"],"order":7,"summary":"title"}}`; !bytes.Contains(
		export.Bytes(),
		[]byte(line),
	) {
		t.Errorf("the export lacks %s", line)
	}
	if left := s.saved.until(3*hourUS, began.Add(time.Hour)); len(want) > 0 || left != 2*hourUS {
		t.Errorf("%d pages are missing; an hour later the alarm is due in %d µs", len(want), left)
	}
	if _, err := Read(bytes.NewReader(file[:len(file)-1]), nil, all); wire.CodeOf(err) != wire.Code_SNAPSHOT_BAD {
		t.Errorf("damage after the session: %v", err)
	}
}
