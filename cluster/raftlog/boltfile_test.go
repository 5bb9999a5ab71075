package raftlog

import "testing"

func FuzzBoltMeta(f *testing.F) {
	f.Add(make([]byte, boltMetaBytes))
	f.Fuzz(func(t *testing.T, data []byte) {
		var raw [boltMetaBytes]byte
		copy(raw[:], data)
		if m, ok := parseBoltMeta(raw); ok && (m.pages <= 0 || m.pageSize < boltPageSizeMin) {
			t.Errorf("%+v", m)
		}
	})
}
