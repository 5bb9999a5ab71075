package archive

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/baton-cluster/baton/backup"
	"github.com/baton-cluster/baton/fsm"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/test/rig"
)

// recorder applies entries to a state, and writes its chain to a folder.
type recorder struct {
	t       *testing.T
	dir     backup.Folder
	state   *fsm.FSM
	segment *fsm.Segment
	hashes  map[uint64]uint64
	files   []File
	stamp   uint32 // of the last entry
	lateUS  int64  // is added to the wall time of each entry
}

// newRecorder writes a base at index 1.
func newRecorder(t *testing.T, cluster byte) *recorder {
	r := &recorder{t: t, dir: backup.Folder(t.TempDir()), state: fsm.New(nil), segment: fsm.NewSegment(nil), hashes: map[uint64]uint64{}}
	r.apply(
		&wire.Command{
			Kind: &wire.Command_InitCluster{
				InitCluster: &wire.InitCluster{ClusterId: bytes.Repeat([]byte{cluster}, wire.IDBytes), FeatureLevel: wire.FeatureLevel},
			},
		},
	)
	r.writeBase()
	r.beginSegment()
	return r
}

// apply applies an entry whose second is its index.
func (r *recorder) apply(cmd *wire.Command) {
	index := r.state.Store().Index() + 1
	data, err := fsm.EncodeEntry(
		&wire.Entry{TimeUs: index, WallUs: second(int(index)).UnixMicro() + r.lateUS, Commands: []*wire.Command{cmd}},
	)
	rig.Must(r.t, err)
	l := &raft.Log{Index: index, Data: data}
	r.state.Apply(l)
	r.segment.Add(l)
	r.stamp = StampOf(data)
	r.hashes[index] = r.state.Store().Hash()
}

func (r *recorder) write(first uint64, content func(io.Writer) error) {
	st := r.state.Store()
	f := File{Chain: ChainOf(st.Reader), First: first, Last: st.Index(), Time: second(int(st.Index())), HasSum: true, Stamp: r.stamp}
	var file bytes.Buffer
	rig.Must(r.t, content(&file))
	rig.Must(r.t, r.dir.Put(r.t.Context(), f.Name(), &file))
	r.files = append(r.files, f)
}

func (r *recorder) writeBase() { r.write(0, r.state.OpenBackup().Write) }

func (r *recorder) beginSegment() {
	st := r.state.Store()
	r.segment = fsm.NewSegment(
		&wire.SegmentBegin{Chain: ChainOf(st.Reader).String(), First: st.Index() + 1, FeatureLevel: wire.FeatureLevel},
	)
}

// revoke writes a segment with an entry for each user.
func (r *recorder) revoke(users ...string) {
	for _, user := range users {
		r.apply(&wire.Command{Kind: &wire.Command_Revoke{Revoke: &wire.Revoke{Identity: user, IssuedUs: 1}}})
	}
	r.segment.End.StateHash, r.segment.End.HasHash = r.state.Store().Hash(), true
	r.write(r.segment.Begin.GetFirst(), r.segment.Write)
	r.beginSegment()
}

// record writes the base 1, the segments 2-3, 4-5 and 6-7, and the base 7.
func record(t *testing.T, cluster byte, users string) *recorder {
	r, names := newRecorder(t, cluster), strings.Split(users, "")
	for i := 0; i < len(names); i += 2 {
		r.revoke(names[i : i+2]...)
	}
	r.writeBase()
	return r
}

func (r *recorder) path(file int) string { return filepath.Join(string(r.dir), r.files[file].Name()) }

func onlyCluster(t *testing.T, dir backup.Folder) *Cluster {
	chains, err := List(t.Context(), dir, NamePrefix)
	rig.Must(t, err)
	return Clusters(chains)[0]
}

func TestReplayStopsAtTheMoment(t *testing.T) {
	r := record(t, 1, "abcdef")
	reader := Reader{Target: r.dir}
	for index := uint64(1); index <= 7; index++ {
		for _, at := range []Moment{{Index: index}, {Time: second(int(index))}} {
			plan, err := onlyCluster(t, r.dir).PlanAll(at)
			rig.Must(t, err)
			state := fsm.New(nil)
			reached, err := reader.Replay(t.Context(), plan.Cuts[0], state)
			if err != nil || reached.Index != index || !reached.Time.Equal(second(int(index))) || state.Store().Hash() != r.hashes[index] {
				t.Errorf("%+v reaches %+v: %v", at, reached, err)
			}
			later := reader.ReadLaterAccess(t.Context(), plan.Cuts[0].Chain, state.Store().Reader).Withdrawals
			if len(later) != int(7-index) || index < 7 && later[0].Subject != fmt.Sprintf("user:%c", 'a'+rune(index-1)) {
				t.Errorf("%+v has the later revocations %v", at, later)
			}
		}
	}
}

func TestVerifyFindsDamage(t *testing.T) {
	foreign, fork := record(t, 2, "abcdef"), record(t, 1, "abXdef")
	copyFile := func(from, to string) error {
		content, err := os.ReadFile(from)
		rig.Must(t, err)
		return os.WriteFile(to, content, 0o600)
	}
	for name, c := range map[string]struct {
		damage func(r *recorder) error
		want   string
	}{
		"intact":                    {func(*recorder) error { return nil }, ""},
		"empty":                     {func(r *recorder) error { return os.Truncate(r.path(2), 0) }, "it has 0 bytes"},
		"cut in a block":            {func(r *recorder) error { return os.Truncate(r.path(2), 40) }, "truncated"},
		"cut between blocks":        {func(r *recorder) error { return os.Truncate(r.path(2), 12) }, "cut short"},
		"reordered":                 {func(r *recorder) error { return copyFile(r.path(3), r.path(2)) }, "the entries 6 to 7"},
		"of another cluster":        {func(r *recorder) error { return copyFile(foreign.path(2), r.path(2)) }, "of the chain 0202"},
		"of another history":        {func(r *recorder) error { return copyFile(fork.path(3), r.path(3)) }, "but the cluster had"},
		"a base of another index":   {func(r *recorder) error { return copyFile(r.path(4), r.path(0)) }, "index 7 of the chain"},
		"a base of another history": {func(r *recorder) error { return copyFile(fork.path(4), r.path(4)) }, "the replay up to it"},
	} {
		r := record(t, 1, "abcdef")
		rig.Must(t, c.damage(r))
		var newest uint64
		faults, err := (&Reader{Target: r.dir}).Verify(t.Context(), onlyCluster(t, r.dir), func(v Verified) { newest = v.Index })
		if err != nil || (len(faults) == 0) != (c.want == "") || !strings.Contains(fmt.Sprint(faults), c.want) {
			t.Errorf("%s: %v, %v", name, faults, err)
		}
		if newest != 7 {
			t.Errorf("%s: the verification has stopped at index %d", name, newest)
		}
	}
}

func TestVerifyFindsAMissingSegment(t *testing.T) {
	r := record(t, 1, "abcdef")
	manifest := onlyCluster(t, r.dir).Chains[0].DescribeFiles(0, 0)
	rig.Must(t, os.Remove(r.path(2)))
	cluster := onlyCluster(t, r.dir)
	cluster.Chains[0].SetManifest(manifest)
	var newest uint64
	faults, err := (&Reader{Target: r.dir}).Verify(t.Context(), cluster, func(v Verified) { newest = v.Index })
	if err != nil || newest != 7 || !strings.Contains(fmt.Sprint(faults), "(index 3 and 7) cannot be restored") {
		t.Errorf("up to index %d: %v, %v", newest, faults, err)
	}
}

// TestStoredChainsReplay: each folder of testdata has a chain that a release has written. A failure means that a command is
// now applied in another way, so that users' archives no longer replay. Put that change behind a feature level. DESIGN.md says
// how to record a chain.
func TestStoredChainsReplay(t *testing.T) {
	keyFiles, _ := filepath.Glob("testdata/*/key")
	if len(keyFiles) == 0 {
		t.Fatal("there is no stored chain")
	}
	for _, path := range keyFiles {
		text, err := os.ReadFile(path)
		rig.Must(t, err)
		keys, err := backup.ParsePrivateKeys(bytes.NewReader(text))
		rig.Must(t, err)
		dir, segments := backup.Folder(filepath.Dir(path)), 0
		faults, err := (&Reader{Target: dir, Keys: keys}).Verify(
			t.Context(),
			onlyCluster(t, dir),
			func(v Verified) { segments += v.Segments },
		)
		if err != nil || len(faults) > 0 || segments == 0 {
			t.Errorf("%s, after %d segments: %v, %v", dir, segments, faults, err)
		}
	}
}
