package sim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"

	"github.com/baton-cluster/baton/cluster/raftlog"
)

// snapshotsKept are as many as the product keeps.
const snapshotsKept = 2

type snapshot struct {
	meta raft.SnapshotMeta
	data []byte
}

// NewMetaStore is transactional, as bbolt is.
func (v *simDiskView) NewMetaStore() types.MetaStore { return simDiskMeta{v} }

type simDiskMeta struct{ v *simDiskView }

func (simDiskMeta) Close() error { return nil }

func (m simDiskMeta) Load(string) (types.PersistentState, error) {
	m.v.d.mu.Lock()
	defer m.v.d.mu.Unlock()
	s := m.v.d.meta
	s.Segments = slices.Clone(s.Segments)
	return s, nil
}

func (m simDiskMeta) CommitState(s types.PersistentState) error {
	s.Segments = slices.Clone(s.Segments)
	d := m.v.d
	d.mu.Lock()
	unlucky := m.v.session == d.session && len(d.meta.Segments) > 0 && (d.doomedList || !d.lucky && d.rng.IntN(unluckyOf) == 0)
	if unlucky {
		d.session++
		d.doomedList = false
		d.cutDatabase(100)
	}
	d.mu.Unlock()
	if unlucky {
		d.told("crash-between-segments")
		d.die()
		return errPower
	}
	return m.v.list(func() error { d.meta = s; return nil })
}

func (m simDiskMeta) GetStable(key []byte) ([]byte, error) {
	m.v.d.mu.Lock()
	defer m.v.d.mu.Unlock()
	return slices.Clone(m.v.d.stable[string(key)]), nil
}

func (m simDiskMeta) SetStable(key, value []byte) error {
	value = slices.Clone(value)
	return m.v.commit(partVote, func() { m.v.d.stable[string(key)] = value })
}

// OpenVoteStore is transactional, too.
func (v *simDiskView) OpenVoteStore(string) (raftlog.VoteStore, error) {
	return simDiskVote{simDiskMeta{v}}, nil
}

type simDiskVote struct{ simDiskMeta }

func (v simDiskVote) Get(key []byte) ([]byte, error) { return v.GetStable(key) }

func (v simDiskVote) Set(key, value []byte) error {
	err := v.SetStable(key, value)
	d := v.v.d
	d.mu.Lock()
	isLast := false
	if err == nil && v.v.session == d.session && d.doomedVote > 0 {
		d.doomedVote--
		isLast = d.doomedVote == 0
	}
	if isLast {
		d.session++
		d.cutDatabase(100)
	}
	d.mu.Unlock()
	if isLast {
		d.told("crash-after-stable-write")
		d.die()
		return errPower
	}
	return err
}

func (v simDiskVote) GetUint64(key []byte) (uint64, error) {
	value, err := v.Get(key)
	if len(value) == 0 {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), err
}

func (v simDiskVote) SetUint64(key []byte, n uint64) error {
	return v.Set(key, binary.BigEndian.AppendUint64(nil, n))
}

// OpenSnapshots are there, whole, once they are closed.
func (v *simDiskView) OpenSnapshots(string) (raft.SnapshotStore, error) { return simDiskSnaps{v}, nil }

type simDiskSnaps struct{ v *simDiskView }

func (s simDiskSnaps) List() (out []*raft.SnapshotMeta, err error) {
	s.v.d.mu.Lock()
	defer s.v.d.mu.Unlock()
	for _, snap := range slices.Backward(s.v.d.snaps) {
		meta := snap.meta
		out = append(out, &meta)
	}
	return out, nil
}

func (s simDiskSnaps) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.v.d.mu.Lock()
	defer s.v.d.mu.Unlock()
	for _, snap := range s.v.d.snaps {
		if snap.meta.ID == id {
			meta := snap.meta
			return &meta, io.NopCloser(bytes.NewReader(slices.Clone(snap.data))), nil
		}
	}
	return nil, nil, os.ErrNotExist
}

func (s simDiskSnaps) Create(
	version raft.SnapshotVersion,
	index, term uint64,
	conf raft.Configuration,
	confIndex uint64,
	_ raft.Transport,
) (raft.SnapshotSink, error) {
	return &simDiskSink{s.v, &snapshot{meta: raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixMilli()), Index: index, Term: term,
		Configuration: conf, ConfigurationIndex: confIndex,
	}}}, nil
}

type simDiskSink struct {
	v    *simDiskView
	snap *snapshot
}

func (s *simDiskSink) ID() string    { return s.snap.meta.ID }
func (s *simDiskSink) Cancel() error { return nil }

func (s *simDiskSink) Write(b []byte) (int, error) {
	s.snap.data = append(s.snap.data, b...)
	return len(b), s.v.write(partLog, nothing)
}

func (s *simDiskSink) Close() error {
	s.snap.meta.Size = int64(len(s.snap.data))
	d := s.v.d
	if d.onSnapshot != nil {
		d.onSnapshot()
	}
	err := s.v.commit(partLog, func() {
		if n := len(d.snaps); n > 0 && d.snaps[n-1].meta.Index > s.snap.meta.Index {
			d.violated("has completed the snapshot %s after the newer %s", s.snap.meta.ID, d.snaps[n-1].meta.ID)
		}
		if d.snaps = append(d.snaps, s.snap); len(d.snaps) > snapshotsKept {
			d.snaps = slices.Delete(d.snaps, 0, 1)
		}
		d.told("snapshot")
	})
	var last raft.Log
	received := d.openedLog().GetLog(s.snap.meta.Index, &last) != nil || last.Term != s.snap.meta.Term
	if received {
		d.told("snapshot-received")
	}
	d.mu.Lock()
	unlucky := err == nil && received && s.v.session == d.session && !d.lucky && d.rng.IntN(unluckyReceiptOf) == 0
	if unlucky {
		d.session++
		d.cutDatabase(100)
	}
	d.mu.Unlock()
	if unlucky {
		d.told("crash-after-snapshot")
		d.die()
		return errPower
	}
	return err
}
